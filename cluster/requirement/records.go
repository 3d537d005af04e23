// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package requirement

import (
	"bytes"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

func recordedIn(state kv.Reader) Set { return parseIDs(kv.RequiredFeatures.IDs(state)) }

func changesBetween(before, after Set) (changes kv.Changes) {
	for _, id := range (after &^ before).ids() {
		kv.RequiredFeatures.Set(&changes, id, kv.Marker{})
	}
	for _, id := range (before &^ after).ids() {
		kv.RequiredFeatures.Delete(&changes, id)
	}
	return changes
}

// stored describes the snapshot and the log with which a node has started.
type stored struct {
	// index is that of the last entry. It is 0 if the node has no data, or cannot read its log.
	index    uint64
	required Set
}

// readStored includes the log after the snapshot, because the node may serve that snapshot, or a part
// of the log, for as long as it has no quorum.
func readStored(state *fsm.FSM, log *raftlog.Reader) (stored, error) {
	applied, _ := state.Applied()
	required := recordedIn(state)
	last, err := log.ScanAfter(applied, func(payload []byte) { required = applyEntry(required, payload) })
	if err != nil {
		return stored{required: required}, err
	}
	return stored{index: max(applied, last), required: required}, nil
}

// applyEntry returns the required features after the log entry b.
func applyEntry(required Set, b []byte) Set {
	if entry.AddsData(b) || !bytes.Contains(b, []byte(kv.RequiredFeatures.Prefix())) { // Spares decoding the log.
		return required
	}
	kind, payload, err := entry.Open(b)
	if err != nil || kind != entry.KindAppend {
		return required // Apply reports corrupt entries.
	}
	var e entry.Append
	if err := e.Decode(payload); err != nil {
		return required
	}
	for _, f := range features {
		value, changed := e.Claim.Values[kv.RequiredFeatures.Key(f.id).Name()]
		switch {
		case changed && value == nil:
			required &^= f.set
		case changed:
			required |= f.set
		}
	}
	return required
}

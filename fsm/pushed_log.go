// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import "github.com/deucaliondb/deucalion/fsm/entry"

// LogSearcher searches the local Raft log, including the entries that are not applied.
type LogSearcher interface {
	ContainsAfter(index uint64, match func(payload []byte) bool) (bool, error)
}

// HasClientSamples reports whether the state has pushed series, or the log after it has samples that
// a client has written. It is for a node that has restored its snapshot and not yet replayed its log.
func (f *FSM) HasClientSamples(log LogSearcher) (bool, error) {
	if f.HasPushedSeries() {
		return true, nil
	}
	known, _ := f.Applied()
	if f.legacy().mayLackPushedSeries {
		known = 0 // The log keeps some entries from before a snapshot, so they can still tell.
	}
	var e entry.Append
	return log.ContainsAfter(known, func(b []byte) bool {
		if entry.IsScrape(b) { // Spares decoding most of the log.
			return false
		}
		kind, payload, err := entry.Open(b)
		if err != nil || kind != entry.KindAppend {
			return false // Apply reports corrupt entries.
		}
		return e.Decode(payload) == nil && e.Claim.Owner == "" && e.Len() > 0
	})
}

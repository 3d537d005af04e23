// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// policyCleanupPrefix starts the ID of a tombstone cleanup that a change of the policy has caused.
const policyCleanupPrefix = "retention-policy-"

// RetentionPolicy returns the retention policy that is in effect, with its cutoffs.
func (f *FSM) RetentionPolicy() expiry.Policy { return f.store.Expiry().Policy() }

// applyExpiry replaces the retention policy and its cutoffs.
func (f *FSM) applyExpiry(index uint64, x entry.Expiry, payload []byte) error {
	defer f.erasures.Add(1)
	old := f.store.Expiry()
	relaxed := !x.Policy.Covers(old.Policy())
	if relaxed {
		if err := f.deleteExpired(index, old); err != nil {
			return err
		}
	}
	var changes kv.Changes
	if len(x.Policy) == 0 {
		kv.RetentionPolicy.Delete(&changes)
	} else {
		kv.RetentionPolicy.Set(&changes, slices.Clone(payload))
	}
	f.values.apply(changes)
	f.store.SetExpiry(storage.NewExpiry(x.Policy))
	if relaxed { // No rule will free the space of the deleted samples any more.
		f.applyCleanup(fmt.Sprint(policyCleanupPrefix, index))
	}
	return nil
}

// deleteExpired deletes the local samples that e hides, as lowerCutoff does. Each node purges them
// on its own schedule, so a policy that keeps more would reveal different leftovers on each. The
// deletes are not recorded for long-term storage, whose leftovers are the same for all nodes.
func (f *FSM) deleteExpired(index uint64, e *storage.Expiry) error {
	for _, d := range e.Deletes() {
		_, payload, err := entry.Open(entry.EncodeDelete(entry.Delete{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors, Except: d.Except}))
		if err != nil {
			return err
		}
		f.deletes.add(index, payload)
		if err := f.store.DeleteMatching(d); err != nil {
			return err
		}
	}
	return nil
}

// storedExpiry returns the retention policy in the values of a snapshot.
func storedExpiry(values kv.Reader) (*storage.Expiry, error) {
	payload, found, err := kv.RetentionPolicy.Get(values)
	if !found || err != nil {
		return nil, err
	}
	x, err := entry.Decode(entry.KindExpiry, payload, nil)
	if err != nil {
		return nil, fmt.Errorf("decode the retention policy: %w", err)
	}
	return storage.NewExpiry(x.(entry.Expiry).Policy), nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// policyCleanupPrefix starts the ID of a tombstone cleanup that the retention policy has caused.
const policyCleanupPrefix = "retention-policy-"

// RetentionPolicy returns the retention policy that is in effect, with its cutoffs.
func (f *FSM) RetentionPolicy() expiry.Policy { return f.RetentionState().Policy }

// RetentionState returns the retention settings that are in effect, and their undo window.
func (f *FSM) RetentionState() expiry.State { return f.replicated.store.Expiry().State() }

// applyRetention applies x, unless the undo window that it continues has ended.
func (f *FSM) applyRetention(index uint64, x entry.Retention, payload []byte) error {
	undoWindowEnded := x.Continues && f.RetentionState().Grace == nil
	if undoWindowEnded {
		return nil
	}
	return f.applyExpiry(index, x.State, payload)
}

// applyExpiry replaces the retention policy and its cutoffs. payload is the encoding of s.
func (f *FSM) applyExpiry(index uint64, s expiry.State, payload []byte) error {
	defer f.local.erasures.Add(1)
	old := f.replicated.store.Expiry()
	// Each node purges the removable samples on its own schedule, so a policy that keeps more would
	// reveal different leftovers on each.
	relaxed := !s.Removable().Covers(old.Removable().Policy())
	if relaxed {
		if err := f.deleteExpired(index, old.Removable(), math.MaxInt64); err != nil {
			return err
		}
	}
	var changes kv.Changes
	kv.RetentionPolicy.Delete(&changes)
	kv.RetentionGrace.Delete(&changes)
	kv.RetentionState.Delete(&changes)
	switch {
	case s.Times.Known():
		kv.RetentionState.Set(&changes, slices.Clone(payload))
	case s.Grace != nil:
		kv.RetentionGrace.Set(&changes, slices.Clone(payload))
	case len(s.Policy) > 0:
		kv.RetentionPolicy.Set(&changes, slices.Clone(payload))
	}
	rulesChanged := s.Hiding().Hash() != old.Policy().Hash()
	if rulesChanged {
		kv.PurgedBefore.Delete(&changes)
	}
	f.replicated.values.apply(changes)
	f.replicated.store.SetExpiry(storage.NewExpiryOf(s))
	if relaxed { // No rule will free the space of the deleted samples any more.
		f.applyCleanup(index, fmt.Sprint(policyCleanupPrefix, index))
	}
	return nil
}

// applyClean starts an operator's tombstone cleanup, which also ends the undo window.
func (f *FSM) applyClean(index uint64, id string) error {
	s := f.RetentionState()
	inUndoWindow := s.Grace != nil
	if inUndoWindow {
		f.logger.Warn("A tombstone cleanup has ended the undo window of the retention; hidden samples are now removed", "index", index)
		if err := f.endUndoWindow(index, expiry.State{Policy: s.Policy, Times: s.Times}); err != nil {
			return err
		}
	}
	f.applyCleanup(index, id)
	return nil
}

// endUndoWindow deletes the hidden samples, and applies a state without previous settings.
func (f *FSM) endUndoWindow(index uint64, next expiry.State) error {
	encoded := entry.EncodeExpiry(entry.Expiry{Policy: next.Policy})
	if next.Times.Known() {
		encoded = entry.EncodeRetention(entry.Retention{State: next})
	}
	_, payload, err := entry.Open(encoded)
	if err != nil {
		return err
	}
	if err := f.deleteHidden(index, math.MaxInt64); err != nil {
		return err
	}
	return f.applyExpiry(index, next, payload)
}

// applyPurge deletes the expired local samples before a time, and starts to free their space.
func (f *FSM) applyPurge(index uint64, before int64) error {
	defer f.local.erasures.Add(1)
	inUndoWindow := f.RetentionState().Grace != nil
	if inUndoWindow {
		// The bucket keeps the hidden samples, so queries must read them from there after a revert.
		f.raiseHistoryKept(before)
	}
	if err := f.deleteHidden(index, before); err != nil {
		return err
	}
	f.applyCleanup(index, fmt.Sprint(policyCleanupPrefix, index))
	var changes kv.Changes // FinishedPurge relies on the cleanup having started by now.
	kv.LastPurge.Set(&changes, index)
	kv.PurgedBefore.Set(&changes, before)
	f.replicated.values.apply(changes)
	return nil
}

// FinishedPurge returns the log index of the latest entry.Purge. ok is false if there was none, or
// while this node is rewriting blocks for the retention policy.
func (f *FSM) FinishedPurge() (index uint64, ok bool) {
	index, ok, _ = kv.LastPurge.Get(f)
	return index, ok && !slices.ContainsFunc(f.local.tasks.pendingCleanups(), isPolicyCleanup)
}

func isPolicyCleanup(id string) bool { return strings.HasPrefix(id, policyCleanupPrefix) }

// deleteHidden deletes the local samples before a time that the policy hides from queries.
func (f *FSM) deleteHidden(index uint64, before int64) error {
	s := f.RetentionState()
	r, deferred := s.Deferred()
	// A cutoff that a KindGracePeriod entry has deferred does not respect the retention of a bucket.
	ignoresBucket := f.Settings().Bucket && s.Times.Bucket == 0
	if deferred && !ignoresBucket {
		// Raise the cutoff first, because the blocks that it drops need no rewrite.
		f.applyCutoff(min(r.Cutoff, before))
	}
	return f.deleteExpired(index, storage.NewExpiry(f.RetentionPolicy()), before)
}

// deleteExpired deletes the local samples before a time that e hides. The deletes are not recorded
// for long-term storage, which applies the policy itself.
func (f *FSM) deleteExpired(index uint64, e *storage.Expiry, before int64) error {
	for _, d := range e.Deletes() {
		d.Maxt = min(d.Maxt, before-1)
		_, payload, err := entry.Open(entry.EncodeDelete(entry.Delete{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors, Except: d.Except}))
		if err != nil {
			return err
		}
		f.replicated.deletes.add(index, payload)
		if err := f.replicated.store.DeleteMatching(d); err != nil {
			return err
		}
	}
	return nil
}

// storedExpiry returns the retention policy in the values of a snapshot.
func storedExpiry(values kv.Reader) (*storage.Expiry, error) {
	key, kind := kv.RetentionPolicy, entry.KindExpiry
	switch {
	case kv.RetentionState.Exists(values):
		key, kind = kv.RetentionState, entry.KindRetention
	case kv.RetentionGrace.Exists(values):
		key, kind = kv.RetentionGrace, entry.KindGracePeriod
	}
	payload, found, err := key.Get(values)
	if !found || err != nil {
		return nil, err
	}
	x, err := entry.Decode(kind, payload, nil)
	if err != nil {
		return nil, fmt.Errorf("decode the retention policy: %w", err)
	}
	switch x := x.(type) {
	case entry.Retention:
		return storage.NewExpiryOf(x.State), nil
	case entry.GracePeriod:
		return storage.NewExpiryOf(x.State), nil
	}
	return storage.NewExpiry(x.(entry.Expiry).Policy), nil
}

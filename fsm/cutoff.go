// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// applyCutoff raises the retention cutoff to t, and drops old metadata.
func (f *FSM) applyCutoff(t int64) {
	f.replicated.store.SetCutoff(t)
	f.local.erasures.Add(1)
	f.replicated.minValidTime = f.lowestValidTime()
	f.replicated.metadata.expire(f.replicated.maxT.Load())
	expireSlots(&f.replicated.values, f.replicated.minValidTime)
	dropsSeries := f.legacy().cutoffDropsSeries
	isIdle := func(_ labels.Labels, lastT int64) bool { return dropsSeries && lastT < f.replicated.minValidTime }
	dropped := f.replicated.table.Load().Drop(isIdle) // It also compacts the HA elections.
	f.afterSeriesDropped(dropped)
	if dropped == 0 {
		f.pruneScrapedTargets() // Other targets may be writing all series of an idle one.
	}
	f.replicated.table.Load().Senders.Forget(f.replicated.minValidTime)
}

// applyGuardedCutoff raises the cutoff, unless the proposer has missed an import.
func (f *FSM) applyGuardedCutoff(c entry.GuardedCutoff) {
	lastImport, _, _ := kv.LastImport.Get(f)
	missedImport := lastImport > c.Seen
	if !missedImport {
		f.applyCutoff(c.To)
	}
}

// recordLastImport records the log index of an import for applyGuardedCutoff.
func (f *FSM) recordLastImport(index uint64) {
	if !f.legacy().lacksOwnership {
		var changes kv.Changes
		kv.LastImport.Set(&changes, index)
		f.replicated.values.apply(changes)
	}
}

type cutoffAtIndex struct {
	cutoff int64
	index  uint64
}

// CutoffBeforeLowering returns the retention cutoff and the log index just before the latest entry
// that has lowered the cutoff. The index is 0 if this process has applied no such entry.
func (f *FSM) CutoffBeforeLowering() (cutoff int64, index uint64) {
	if c := f.local.lowered.Load(); c != nil {
		return c.cutoff, c.index
	}
	return storage.NoTime, 0
}

// lowerCutoff lowers the retention cutoff to t, if it is above t.
//
// The cutoff only hides samples; each node removes them whenever a whole block has expired. So the
// range below the old cutoff is deleted first, or every node would reveal different leftovers.
// The delete is not recorded as a history change, because the bucket keeps those samples.
func (f *FSM) lowerCutoff(index uint64, t int64) error {
	old := f.replicated.store.Cutoff()
	if t >= old {
		return nil
	}
	all := [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")}}
	_, payload, err := entry.Open(entry.EncodeDelete(entry.Delete{Selectors: all, Mint: storage.NoTime, Maxt: old - 1}))
	if err != nil {
		return err
	}
	// A node that catches up from a snapshot applies the delete to the blocks that it keeps.
	f.replicated.deletes.add(index, payload)
	defer f.local.erasures.Add(1)
	if err := f.replicated.store.Delete(storage.NoTime, old-1, all...); err != nil {
		return err
	}
	// Readers load the cutoff before HistoryKept. In this order, none of them can conclude that the
	// nodes have the samples below the old cutoff.
	f.raiseHistoryKept(old)
	f.local.lowered.Store(&cutoffAtIndex{old, index - 1})
	f.replicated.store.LowerCutoff(t)
	f.replicated.minValidTime = f.lowestValidTime()
	return nil
}

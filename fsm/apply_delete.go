// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// The memtable is frozen once more than 1/freezeAfterDropDivisor of the series have been deleted or
// forgotten.
const freezeAfterDropDivisor = 8

// Erasures returns the number of entries since Open that have removed samples, mainly deletes.
func (f *FSM) Erasures() uint64 { return f.local.erasures.Load() }

func (f *FSM) applyDelete(index uint64, d entry.Delete, payload []byte) error {
	if d.ID != "" {
		isNew := f.replicated.requestIDs.add(d.ID, struct{}{}, maxRequestIDs)
		if !isNew {
			return nil // The request was retried after a lost response.
		}
	}
	f.replicated.deletes.add(index, payload)
	f.recordChange(index, payload)
	// Increment the counter after the delete, so that a reader who sees the new count cannot find
	// the deleted samples.
	defer f.local.erasures.Add(1)
	x := storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors, Except: d.Except}.Indexed()
	edit := Edit{Index: index, Range: entry.TimeRange{Mint: d.Mint, Maxt: d.Maxt}, DeletedAt: time.Now()}
	if err := f.replicated.store.DeleteMatching(x); err != nil {
		return err
	}
	f.local.edits.add(edit)
	f.dropStandbySamples(x)
	if !f.legacy().keepsEmptiedSeries {
		f.dropEmptiedSeries(x)
	}
	if !f.legacy().deleteKeepsLabels {
		f.dropOtherLabels(x)
	}
	return nil
}

// dropOtherLabels drops the state outside the series table that holds the labels of deleted series:
// exemplars, and series that only a standby replica has sent.
func (f *FSM) dropOtherLabels(d storage.Deletion) {
	f.replicated.exemplars.Delete(d.Mint, d.Maxt, d.Matches)
	f.recountExemplarLabels()
	elections := &f.replicated.table.Load().Elections
	elections.Lock()
	defer elections.Unlock()
	elections.RemoveEmptied(d.Matches)
}

// dropEmptiedSeries drops the series that a delete has left without samples at or above
// minValidTime.
func (f *FSM) dropEmptiedSeries(d storage.Deletion) {
	sparesOlderSamples := d.Mint > f.replicated.minValidTime
	if sparesOlderSamples {
		return
	}
	t := f.replicated.table.Load()
	isEmptied := func(ls labels.Labels, lastT int64) bool { return lastT <= d.Maxt && d.Matches(ls) }
	n := t.Drop(isEmptied)
	f.afterSeriesDropped(n)
	f.freezeAfterDrop(n)
}

func (f *FSM) freezeAfterDrop(dropped int) {
	f.scratch.droppedSinceFreeze += int64(dropped)
	if f.scratch.droppedSinceFreeze > f.SeriesCount()/freezeAfterDropDivisor {
		f.scratch.droppedSinceFreeze = 0
		f.replicated.store.Freeze() // Flushing the memtable frees the memory of the dropped series.
	}
}

// afterSeriesDropped updates the state after series were dropped from the series table. If they may
// have samples at or above minValidTime, the caller must raise storedTo further.
func (f *FSM) afterSeriesDropped(dropped int) {
	if dropped == 0 {
		return
	}
	// Every admitted sample is at or above minValidTime, and thus newer than all samples of the
	// dropped series, so admission no longer needs their IDs or newest timestamps. If a wider
	// out-of-order window later lowers minValidTime, storedTo records how far their samples may
	// reach.
	f.replicated.storedTo = max(f.replicated.storedTo, f.replicated.minValidTime-1)
	f.replicated.store.ForgetRefs()
	f.recountExemplarLabels()
	f.pruneScrapedTargets()
	f.prunePushed()
	f.metrics.seriesDropped.Add(float64(dropped))
}

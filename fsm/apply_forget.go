// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// applyForget drops idle series, even though samples for them may still be admitted.
func (f *FSM) applyForget(x entry.Forget) {
	t, newest := f.replicated.table.Load(), storage.NoTime
	recent := horizon(f.replicated.maxT.Load(), storage.NoTime, 0)
	n := t.Drop(func(ls labels.Labels, lastT int64) bool {
		if !x.Matches(ls, lastT) {
			return false
		}
		// The owner of a recent series has yet to mark it as stale.
		awaitsStaleMarker := lastT >= recent && t.ByLabels(ls).Owner() != nil
		if awaitsStaleMarker {
			return false
		}
		newest = max(newest, lastT)
		return true
	})
	if n == 0 {
		return
	}
	// Active series are newer than this, so their samples still need no lookup.
	f.replicated.storedTo = max(f.replicated.storedTo, newest)
	f.setForgottenTo(max(f.forgottenTo(), newest))
	f.afterSeriesDropped(n)
	if f.replicated.store.ActiveMinTime() <= newest { // Otherwise the series have already been flushed.
		f.freezeAfterDrop(n)
	}
}

// forgottenTo returns the newest timestamp of any forgotten series, or storage.NoTime.
func (f *FSM) forgottenTo() int64 {
	if t, ok, _ := kv.ForgottenTo.Get(f); ok {
		return t
	}
	return storage.NoTime
}

func (f *FSM) setForgottenTo(t int64) {
	var changes kv.Changes
	kv.ForgottenTo.Set(&changes, t)
	f.replicated.values.apply(changes)
}

// HasIdleSeries reports whether the newest sample of any series is older than before, in
// milliseconds.
func (f *FSM) HasIdleSeries(before int64) bool { return f.replicated.table.Load().HasIdle(before) }

// DeferForget returns a function that narrows x so that it spares the series that were created after
// this call. They look idle if they have only old samples, but remote write may not have read them yet.
func (f *FSM) DeferForget(x entry.Forget) func() entry.Forget {
	var newestID uint64
	for s := range f.replicated.table.Load().Newest(0) {
		newestID = s.ID
		break
	}
	return func() entry.Forget {
		for s := range f.replicated.table.Load().Newest(newestID) {
			lastT := s.LastT().Load()
			if x.Matches(s.Labels, lastT) {
				x.Before = lastT
			}
		}
		return x
	}
}

// SeriesLevelAfter estimates the SeriesLevel after x is applied. It reads the whole series table.
func (f *FSM) SeriesLevelAfter(x entry.Forget) float64 {
	var left seriesSize
	for s := range f.replicated.table.Load().Newest(0) {
		if !x.Matches(s.Labels, s.LastT().Load()) {
			left = left.plus(sizeOf(s.Labels))
		}
	}
	return f.local.limiter.limit.Load().usage(left)
}

// neighborReach is how far coveredByStored looks for stored samples, in milliseconds. It is one and
// a half of the longest usual scrape interval.
const neighborReach = int64(7*time.Minute+30*time.Second) / int64(time.Millisecond)

// coveredByStored reports whether the stored samples of a series make a replica's sample at t
// redundant. It deduplicates the backlog of an HA replica for a forgotten series, whose
// deduplication state is gone, and infers the scrape interval from the neighboring samples.
func (f *FSM) coveredByStored(ls labels.Labels, t int64) (bool, error) {
	before, after, err := f.replicated.store.Around(ls, t, neighborReach)
	if err != nil || after > t+neighborReach {
		return false, err
	}
	_, next, err := f.replicated.store.Around(ls, after+1, neighborReach)
	if err != nil {
		return false, err
	}
	previous := storage.NoTime
	if before != storage.NoTime {
		if previous, _, err = f.replicated.store.Around(ls, before, neighborReach); err != nil {
			return false, err
		}
	}
	return dedup.IsCovered(t, previous, before, after, next), nil
}

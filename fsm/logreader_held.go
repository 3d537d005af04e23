// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/refusals"
	"github.com/deucaliondb/deucalion/internal/util/metricfamily"
	"github.com/deucaliondb/deucalion/storage"
)

// HA deduplication holds some samples and stores them with a later entry. A LogReader returns such a
// sample with the later entry if the FSM remembers its outcome, and otherwise finds it in storage
// when it reads the earlier one. This file keeps a change between the two ways from repeating or
// losing a sample.

// addExtras adds the held samples that were stored with the current entry.
func (r *LogReader) addExtras(extras []refusals.ExtraSample) {
	for _, x := range extras {
		if id, ok := r.byID(chunks.HeadSeriesRef(x.Series)); ok && x.T > r.known[id].lookedUpTo {
			r.out.Add(chunks.HeadSeriesRef(id), x.Sample)
		}
	}
}

// addMissed is called before a sample at t is added that was found in storage. If it is the first
// such sample of its series, the one before it may have been held in an entry that was already read,
// and stored with one whose outcome is unknown. That sample is then added too. At worst it repeats
// the newest sample that the receiver has, which is harmless.
func (r *LogReader) addMissed(ref chunks.HeadSeriesRef, t int64) error {
	x := r.known[uint64(ref)]
	first := x.lookupRun != r.lookupRun
	x.lookupRun, x.lookedUpTo = r.lookupRun, max(x.lookedUpTo, t)
	if !first {
		return nil
	}
	// Other series are held only around a failover, which does not justify a query for each.
	if _, grouped := metricfamily.Key(x.labels); !grouped {
		return nil
	}
	previous, found, err := r.f.sampleBefore(x.labels, t)
	if found {
		r.out.Add(ref, previous)
	}
	return err
}

// sampleBefore returns the newest stored sample of a series within neighborReach before t.
func (f *FSM) sampleBefore(ls labels.Labels, t int64) (x storage.Sample, found bool, err error) {
	q, err := f.store.ExactQuerier(t-neighborReach, t-1)
	if err != nil {
		return x, false, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	var ms []*labels.Matcher
	ls.Range(func(l labels.Label) { ms = append(ms, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value)) })
	set := q.Select(context.Background(), false, nil, ms...)
	for set.Next() {
		if !labels.Equal(set.At().Labels(), ls) {
			continue // A different series with additional labels.
		}
		it := set.At().Iterator(nil)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			x, found = storage.SampleAt(it, vt), true
		}
		return x, found, it.Err()
	}
	return x, false, set.Err()
}

// sortByTime orders the result by time, because an entry can release a held sample that is newer
// than one of its own.
func (r *LogReader) sortByTime() {
	slices.SortStableFunc(r.out.Floats, func(a, b record.RefSample) int { return cmp.Compare(a.T, b.T) })
	for i := range r.out.Histograms {
		slices.SortStableFunc(r.out.Histograms[i], func(a, b record.RefHistogramSample) int { return cmp.Compare(a.T, b.T) })
		slices.SortStableFunc(r.out.FloatHistograms[i], func(a, b record.RefFloatHistogramSample) int { return cmp.Compare(a.T, b.T) })
	}
}

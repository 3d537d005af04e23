// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// fetchedSeries is a series of a former island, with what each evaluation would otherwise have to
// decode again. It is immutable.
type fetchedSeries struct {
	storage.Series
	labels      labels.Labels
	hash        uint64
	first, last int64 // The times of its oldest and newest samples.
}

var _ seriesutil.SharedSeries = (*fetchedSeries)(nil)

func newFetchedSeries(from storage.Series) *fetchedSeries {
	ls := from.Labels()
	s := &fetchedSeries{Series: from, labels: ls, hash: ls.Hash(), first: math.MaxInt64, last: math.MinInt64}
	it := from.Iterator(nil)
	for it.Next() != chunkenc.ValNone {
		s.first, s.last = min(s.first, it.AtT()), it.AtT()
	}
	if it.Err() != nil { // No range may skip the series, so that its readers get the error.
		s.last = math.MaxInt64 - writers.MaxJitter
	}
	return s
}

// Labels implements storage.Series.
func (s *fetchedSeries) Labels() labels.Labels { return s.labels }

// Shared implements seriesutil.SharedSeries.
func (*fetchedSeries) Shared() {}

// combine returns each series once, and reports whether two islands have different samples of one.
func combine(local []*fetchedSeries) (all []*fetchedSeries, differ bool) {
	indexes := make(map[uint64]int, len(local))
	for _, s := range local {
		n, found := indexes[s.hash]
		switch {
		case !found:
			indexes[s.hash], all = len(all), append(all, s)
		case !sameSamples(all[n], s):
			all[n], differ = all[n].extendedBy(s), true
		}
	}
	return all, differ
}

func sameSamples(a, b *fetchedSeries) bool {
	if a.first != b.first || a.last != b.last {
		return false
	}
	for x, y := a.Iterator(nil), b.Iterator(nil); ; {
		kind := x.Next()
		if kind != y.Next() {
			return false
		}
		if kind == chunkenc.ValNone {
			return true
		}
		if x.AtT() != y.AtT() || !own.SampleAt(x, kind).Same(own.SampleAt(y, kind)) {
			return false
		}
	}
}

// extendedBy returns s with the samples that another island has before and after it. The islands have
// not compared their samples, so those in between would be duplicates.
func (s *fetchedSeries) extendedBy(other *fetchedSeries) *fetchedSeries {
	covered := tombstones.Interval{Mint: s.first - writers.MaxJitter, Maxt: s.last + writers.MaxJitter}
	both := *s
	if other.first < covered.Mint {
		both.first = other.first
	}
	if other.last > covered.Maxt {
		both.last = other.last
	}
	if both.first == s.first && both.last == s.last {
		return s
	}
	outside := &storage.SeriesEntry{Lset: s.labels, SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		return &tsdb.DeletedIterator{Iter: other.Iterator(nil), Intervals: tombstones.Intervals{covered}}
	}}
	both.Series = querier.Overlay(s, outside)
	return &both
}

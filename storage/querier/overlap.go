// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// overlappingSeries is a series whose parts overlap in time. The parts are packed into as few sorted
// runs as possible, so the cost of a sample depends on how many parts overlap at one time, and not
// on the length of the range.
type overlappingSeries struct {
	runs []*series
}

// newOverlappingSeries returns the series of the given parts, which must be sorted by mint.
func newOverlappingSeries(ls labels.Labels, parts []part) *overlappingSeries {
	var runs []*series
	for _, p := range parts {
		i := slices.IndexFunc(runs, func(r *series) bool { return r.parts[len(r.parts)-1].maxt < p.mint })
		if i < 0 {
			i, runs = len(runs), append(runs, &series{labels: ls, trim: noTrim})
		}
		runs[i].parts = append(runs[i].parts, p)
	}
	return &overlappingSeries{runs}
}

// Labels implements storage.Series.
func (s *overlappingSeries) Labels() labels.Labels { return s.runs[0].labels }

// NumSources is like series.NumSources.
func (s *overlappingSeries) NumSources() (n int) {
	for _, r := range s.runs {
		n += r.NumSources()
	}
	return n
}

// ExtraBytes is like series.ExtraBytes.
func (s *overlappingSeries) ExtraBytes() (n int) {
	for _, r := range s.runs {
		n += r.ExtraBytes()
	}
	return n
}

func (s *overlappingSeries) surelyHasSample() bool {
	return slices.ContainsFunc(s.runs, (*series).surelyHasSample)
}

// Shared implements seriesutil.SharedSeries.
func (*overlappingSeries) Shared() {}

// Iterator implements storage.Series.
func (s *overlappingSeries) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	o, ok := it.(*overlapIterator)
	if !ok {
		o = &overlapIterator{}
	}
	*o = overlapIterator{runs: slices.Grow(o.runs[:0], len(s.runs))[:len(s.runs)]}
	for i, r := range s.runs {
		r.iterator(&o.runs[i])
	}
	return o
}

// overlapIterator merges the runs of an overlappingSeries.
type overlapIterator struct {
	*iterator // The run that has the current sample, or nil if there is none.
	runs      []iterator
	previous  *iterator // The run of the previous sample, or nil if that is not known.
	started   bool
}

// Next implements chunkenc.Iterator.
func (o *overlapIterator) Next() chunkenc.ValueType {
	if o.iterator == nil {
		return o.Seek(math.MinInt64)
	}
	o.previous = o.iterator
	t := o.AtT()
	for i := range o.runs {
		for r := &o.runs[i]; r.vt != chunkenc.ValNone && r.AtT() <= t; {
			r.Next()
		}
	}
	return o.pick()
}

// Seek implements chunkenc.Iterator.
func (o *overlapIterator) Seek(t int64) chunkenc.ValueType {
	for i := range o.runs {
		if r := &o.runs[i]; !o.started || r.vt != chunkenc.ValNone {
			r.Seek(t)
		}
	}
	o.started, o.previous = true, nil
	return o.pick()
}

// pick moves to the run with the earliest sample.
func (o *overlapIterator) pick() chunkenc.ValueType {
	o.iterator = nil
	for i := range o.runs {
		switch r := &o.runs[i]; {
		case r.vt != chunkenc.ValNone:
			if o.iterator == nil || precedes(r, o.iterator) {
				o.iterator = r
			}
		case r.failure() != nil:
			o.iterator = nil
			return chunkenc.ValNone
		}
	}
	if o.iterator == nil {
		return chunkenc.ValNone
	}
	return o.vt
}

// precedes reports whether the current sample of a is before that of b, or replaces it.
func precedes(a, b *iterator) bool {
	if ta, tb := a.AtT(), b.AtT(); ta != tb {
		return ta < tb
	}
	return cmp.Or(cmp.Compare(a.set.source.Rank, b.set.source.Rank), a.set.position-b.set.position) < 0
}

// FloatBatch implements seriesutil.Batcher.
func (o *overlapIterator) FloatBatch(until int64) ([]int64, []float64) {
	for i := range o.runs {
		if r := &o.runs[i]; r != o.iterator && r.vt != chunkenc.ValNone {
			until = min(until, winsUntil(o.iterator, r))
		}
	}
	return o.iterator.FloatBatch(until)
}

// winsUntil returns a time up to which other has no samples except those that winner replaces.
func winsUntil(winner, other *iterator) int64 {
	until := other.AtT() - 1
	if a, b := winner.fast, other.fast; a != nil && b != nil {
		for i, k := a.at, b.at; i < a.n && k < b.n && a.times[i] == b.times[k]; i, k = i+1, k+1 {
			until = a.times[i]
		}
	}
	return until
}

// AtHistogram implements chunkenc.Iterator.
func (o *overlapIterator) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	t, h := o.iterator.AtHistogram(h)
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, o.previous == o.iterator)
	return t, h
}

// AtFloatHistogram implements chunkenc.Iterator.
func (o *overlapIterator) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	t, h := o.iterator.AtFloatHistogram(h)
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, o.previous == o.iterator)
	return t, h
}

// Err implements chunkenc.Iterator.
func (o *overlapIterator) Err() error {
	for i := range o.runs {
		if err := o.runs[i].Err(); err != nil {
			return err
		}
	}
	return nil
}

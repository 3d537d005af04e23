// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cold

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/util/shared"
)

// join returns a querier that merges two queriers. combine is called for each series that exists in
// both.
func join(first, second storage.Querier, combine combineFunc) storage.Querier {
	return untagQuerier{storage.NewMergeQuerier([]storage.Querier{tagQuerier{first, true}, tagQuerier{second, false}}, nil, combine.merge)}
}

type combineFunc func(first, second storage.Series) storage.Series

func (f combineFunc) merge(both ...storage.Series) storage.Series {
	if len(both) == 1 {
		return both[0]
	}
	a, b := both[0].(tagged), both[1].(tagged)
	if b.first {
		a, b = b, a
	}
	return f(a.Series, b.Series)
}

// tagged records on which side of a join a series is, because Prometheus passes them in any order.
type tagged struct {
	storage.Series
	first bool
}

type tagQuerier struct {
	storage.Querier
	first bool
}

func (q tagQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return tagSet{q.Querier.Select(ctx, sorted, hints, ms...), q.first}
}

type tagSet struct {
	storage.SeriesSet
	first bool
}

func (s tagSet) At() storage.Series { return tagged{s.SeriesSet.At(), s.first} }

// untagQuerier removes the tags, which would hide the methods that the query fast paths look for.
type untagQuerier struct{ storage.Querier }

func (q untagQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return untagSet{q.Querier.Select(ctx, sorted, hints, ms...)}
}

type untagSet struct{ storage.SeriesSet }

func (s untagSet) At() storage.Series {
	series := s.SeriesSet.At()
	if x, ok := series.(tagged); ok {
		return x.Series
	}
	return series
}

// concatAt returns a function that concatenates two parts of a series. The later part starts at the
// timestamp at.
func concatAt(at int64) combineFunc {
	build := func(earlier, later storage.Series) storage.Series { return sequence{earlier, later, at} }
	return func(earlier, later storage.Series) storage.Series { return shared.Combine(earlier, later, build) }
}

// sequence concatenates two parts of a series; see concatAt.
type sequence struct {
	storage.Series // the earlier part
	later          storage.Series
	at             int64
}

func (s sequence) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	i, ok := it.(*sequenceIterator)
	if !ok {
		i = &sequenceIterator{}
	}
	*i = sequenceIterator{earlier: s.Series.Iterator(i.earlier), later: s.later.Iterator(i.later), at: s.at}
	i.Iterator = i.earlier
	return i
}

type sequenceIterator struct {
	chunkenc.Iterator // earlier or later
	earlier, later    chunkenc.Iterator
	at                int64
	inLater           bool  // the iterator has moved on to the later part
	firstLater        int64 // the timestamp of the first sample from the later part
	single            shared.Single
}

// FloatBatch implements shared.Batcher.
func (i *sequenceIterator) FloatBatch(until int64) ([]int64, []float64) {
	return i.single.Batch(i.Iterator, until)
}

func (i *sequenceIterator) Next() chunkenc.ValueType {
	if i.inLater {
		return i.later.Next()
	}
	if vt := i.earlier.Next(); vt != chunkenc.ValNone || i.earlier.Err() != nil {
		return vt
	}
	return i.switchToLater(i.at)
}

func (i *sequenceIterator) Seek(t int64) chunkenc.ValueType {
	if i.inLater {
		return i.later.Seek(t)
	}
	if t < i.at {
		if vt := i.earlier.Seek(t); vt != chunkenc.ValNone || i.earlier.Err() != nil {
			return vt
		}
	}
	return i.switchToLater(max(t, i.at))
}

func (i *sequenceIterator) switchToLater(t int64) chunkenc.ValueType {
	i.inLater, i.Iterator = true, i.later
	vt := i.later.Seek(t)
	if vt != chunkenc.ValNone {
		i.firstLater = i.later.AtT()
	}
	return vt
}

// AtHistogram implements chunkenc.Iterator.
func (i *sequenceIterator) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	t, h := i.Iterator.AtHistogram(h)
	h.CounterResetHint = shared.ResetHint(h.CounterResetHint, !i.inLater || t != i.firstLater)
	return t, h
}

// AtFloatHistogram implements chunkenc.Iterator.
func (i *sequenceIterator) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	t, h := i.Iterator.AtFloatHistogram(h)
	h.CounterResetHint = shared.ResetHint(h.CounterResetHint, !i.inLater || t != i.firstLater)
	return t, h
}

func (i *sequenceIterator) Err() error { return errors.Join(i.earlier.Err(), i.later.Err()) }

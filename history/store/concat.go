// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"errors"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// concatAt returns a function that concatenates two parts of a series. The later part starts at the
// timestamp at.
func concatAt(at int64) func(earlier, later storage.Series) storage.Series {
	build := func(earlier, later storage.Series) storage.Series { return sequence{earlier, later, at} }
	return func(earlier, later storage.Series) storage.Series { return seriesutil.Combine(earlier, later, build) }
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
	single            seriesutil.Single
}

var _ seriesutil.Batcher = (*sequenceIterator)(nil)

// FloatBatch implements seriesutil.Batcher.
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
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, !i.inLater || t != i.firstLater)
	return t, h
}

// AtFloatHistogram implements chunkenc.Iterator.
func (i *sequenceIterator) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	t, h := i.Iterator.AtFloatHistogram(h)
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, !i.inLater || t != i.firstLater)
	return t, h
}

func (i *sequenceIterator) Err() error { return errors.Join(i.earlier.Err(), i.later.Err()) }

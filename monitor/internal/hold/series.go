// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hold

import (
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/query/fastpath"
)

// shifted returns s with all timestamps moved forward.
func shifted(s storage.Series, by int64) storage.Series {
	if _, shared := s.(fastpath.SharedSeries); shared {
		return &sharedShiftedSeries{shiftedSeries{s, by}}
	}
	return &shiftedSeries{s, by}
}

type shiftedSeries struct {
	storage.Series
	by int64
}

// Iterator implements storage.Series.
func (s *shiftedSeries) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	it, ok := reuse.(*shiftedIterator)
	if !ok {
		it = &shiftedIterator{}
	}
	it.Iterator, it.by = s.Series.Iterator(it.Iterator), s.by
	return it
}

type sharedShiftedSeries struct{ shiftedSeries }

var _ fastpath.SharedSeries = (*sharedShiftedSeries)(nil)

// Shared implements fastpath.SharedSeries.
func (*sharedShiftedSeries) Shared() {}

type shiftedIterator struct {
	chunkenc.Iterator
	by int64
}

func (it *shiftedIterator) Seek(t int64) chunkenc.ValueType {
	const earliest = -1 << 62 // Avoids an overflow.
	return it.Iterator.Seek(max(t, earliest) - it.by)
}

func (it *shiftedIterator) AtT() int64 { return it.Iterator.AtT() + it.by }

func (it *shiftedIterator) AtST() int64 {
	if start := it.Iterator.AtST(); start != 0 {
		return start + it.by
	}
	return 0
}

func (it *shiftedIterator) At() (int64, float64) {
	t, v := it.Iterator.At()
	return t + it.by, v
}

func (it *shiftedIterator) AtHistogram(reuse *histogram.Histogram) (int64, *histogram.Histogram) {
	t, h := it.Iterator.AtHistogram(reuse)
	return t + it.by, h
}

func (it *shiftedIterator) AtFloatHistogram(reuse *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	t, h := it.Iterator.AtFloatHistogram(reuse)
	return t + it.by, h
}

// isAlwaysOne reports whether all samples of s are floats with the value 1.
func isAlwaysOne(s storage.Series) bool {
	it := s.Iterator(nil)
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		if kind != chunkenc.ValFloat {
			return false
		}
		if _, v := it.At(); v != 1 {
			return false
		}
	}
	return it.Err() == nil
}

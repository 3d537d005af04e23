// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// columnSeries presents a column as a series. It has stale markers at the steps without a point and
// after the last step, so the lookback does not fill them.
type columnSeries struct {
	labels labels.Labels
	grid   *grid
	column *column
}

// Labels implements storage.Series.
func (s *columnSeries) Labels() labels.Labels { return s.labels }

// Iterator implements storage.Series.
func (s *columnSeries) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	it, ok := reuse.(*columnIterator)
	if !ok {
		it = &columnIterator{Iterator: chunkenc.NewNopIterator()}
	}
	it.grid, it.column, it.at = s.grid, s.column, -1
	return it
}

type columnIterator struct {
	chunkenc.Iterator // supplies the methods for errors, start timestamps and integer histograms
	grid              *grid
	column            *column
	at                int
	times             [64]int64
}

var _ seriesutil.Batcher = (*columnIterator)(nil)

func (it *columnIterator) current() chunkenc.ValueType {
	switch {
	case it.at > len(it.column.values) || it.column.first+it.at >= it.grid.steps:
		return chunkenc.ValNone
	case it.column.histogram(it.at) != nil:
		return chunkenc.ValFloatHistogram
	}
	return chunkenc.ValFloat
}

// Next implements chunkenc.Iterator.
func (it *columnIterator) Next() chunkenc.ValueType {
	it.at++
	return it.current()
}

// Seek implements chunkenc.Iterator.
func (it *columnIterator) Seek(t int64) chunkenc.ValueType {
	it.at = max(it.at, 0, it.grid.stepFrom(t)-it.column.first)
	return it.current()
}

// At implements chunkenc.Iterator.
func (it *columnIterator) At() (int64, float64) {
	if it.at == len(it.column.values) {
		return it.AtT(), absent
	}
	return it.AtT(), it.column.values[it.at]
}

// AtFloatHistogram implements chunkenc.Iterator.
func (it *columnIterator) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	if h == nil { // As with TSDB's iterators, the caller must not modify the result.
		return it.AtT(), it.column.histograms[it.at]
	}
	it.column.histograms[it.at].CopyTo(h)
	return it.AtT(), h
}

// AtT implements chunkenc.Iterator.
func (it *columnIterator) AtT() int64 { return it.grid.time(it.column.first + it.at) }

// FloatBatch implements seriesutil.Batcher.
func (it *columnIterator) FloatBatch(until int64) ([]int64, []float64) {
	c, from := it.column, it.at
	if it.times[0] = it.AtT(); from == len(c.values) {
		return it.times[:1], []float64{absent}
	}
	n := 1
	for ; n < len(it.times) && from+n < len(c.values) && c.histogram(from+n) == nil; n++ {
		if it.times[n] = it.times[n-1] + it.grid.interval; it.times[n] > until {
			break
		}
	}
	it.at += n - 1
	return it.times[:n], c.values[from : from+n]
}

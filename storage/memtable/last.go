// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// The methods in this file serve a caller that keeps no table of series itself. They are safe for
// concurrent use, and ignore out-of-order samples.

// MaxTime returns the newest timestamp of a series, or math.MinInt64 if it has no samples.
func (t *Table) MaxTime(ref storage.SeriesRef) int64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.at(ref).maxt
}

// Last returns the newest sample of a series. Its timestamp is math.MinInt64 if there is none.
func (t *Table) Last(ref storage.SeriesRef) (Sample, error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.at(ref)
	last, full := Sample{T: s.maxt, V: math.Float64frombits(s.value)}, s.extraOrZero().full
	var c chunk
	switch {
	case s.knowsValue(), s.maxt == math.MinInt64:
		return last, nil
	case s.n > 0:
		c = s.readableChunk(true)
	default:
		c = full[len(full)-1]
	}
	err := c.each(s.maxt, func(x Sample) error {
		last = x
		return nil
	})
	return last, err
}

// CountEnded returns the number of series that have no sample from since on. With countStale, it also
// counts the series of plain floats that end with a stale marker.
func (t *Table) CountEnded(since int64, countStale bool) (ended int) {
	for first, n := 0, t.numSeries(); first < n; first += pageSize {
		t.mu.RLock()
		page := t.pages[first>>pageBits][:min(pageSize, n-first)]
		for i := range page {
			s := &page[i]
			if s.maxt < since || countStale && s.knowsValue() && s.value == value.StaleNaN {
				ended++
			}
		}
		t.mu.RUnlock()
	}
	return ended
}

// each calls visit for the samples of c from mint on.
func (c chunk) each(mint int64, visit func(Sample) error) error {
	open, err := c.open()
	if err != nil {
		return err
	}
	it := open.Iterator(nil)
	for kind := it.Seek(mint); kind != chunkenc.ValNone; kind = it.Next() {
		x := Sample{ST: it.AtST()}
		switch kind {
		case chunkenc.ValHistogram:
			x.T, x.H = it.AtHistogram(nil)
		case chunkenc.ValFloatHistogram:
			x.T, x.FH = it.AtFloatHistogram(nil)
		default:
			x.T, x.V = it.At()
		}
		if err := visit(x); err != nil {
			return err
		}
	}
	return it.Err()
}

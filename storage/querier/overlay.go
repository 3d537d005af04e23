// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"errors"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Overlay returns a series with all samples of over, plus the samples of under at timestamps where
// over has none.
func Overlay(over, under storage.Series) storage.Series {
	return seriesutil.Combine(over, under, func(over, under storage.Series) storage.Series { return overlay{over, under} })
}

type overlay struct {
	storage.Series
	under storage.Series
}

func (s overlay) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	o, ok := it.(*overlayIterator)
	if !ok {
		o = &overlayIterator{}
	}
	*o = overlayIterator{over: s.Series.Iterator(o.over), under: s.under.Iterator(o.under)}
	return o
}

type overlayIterator struct {
	chunkenc.Iterator // Either over or under, whichever has the current sample.
	over, under       chunkenc.Iterator
	overT, underT     chunkenc.ValueType // Value types of their current samples.
	started, failed   bool
	previous          chunkenc.Iterator // The source of the previous sample, or nil if that is not known.
	single            seriesutil.Single
}

func (o *overlayIterator) Next() chunkenc.ValueType {
	o.previous = o.Iterator
	switch {
	case !o.started:
		o.started = true
		o.overT, o.underT = o.check(o.over, o.over.Next()), o.check(o.under, o.under.Next())
	case o.Iterator != nil:
		t := o.AtT()
		if o.overT != chunkenc.ValNone && o.over.AtT() == t {
			o.overT = o.check(o.over, o.over.Next())
		}
		if o.underT != chunkenc.ValNone && o.under.AtT() == t {
			o.underT = o.check(o.under, o.under.Next())
		}
	}
	return o.pick()
}

func (o *overlayIterator) Seek(t int64) chunkenc.ValueType {
	if !o.started || o.overT != chunkenc.ValNone {
		o.overT = o.check(o.over, o.over.Seek(t))
	}
	if !o.started || o.underT != chunkenc.ValNone {
		o.underT = o.check(o.under, o.under.Seek(t))
	}
	o.started, o.previous = true, nil
	return o.pick()
}

// AtHistogram implements chunkenc.Iterator.
func (o *overlayIterator) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	t, h := o.Iterator.AtHistogram(h)
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, o.previous == o.Iterator)
	return t, h
}

// AtFloatHistogram implements chunkenc.Iterator.
func (o *overlayIterator) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	t, h := o.Iterator.AtFloatHistogram(h)
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, o.previous == o.Iterator)
	return t, h
}

// FloatBatch implements seriesutil.Batcher. The batch ends before the next sample of the other series.
func (o *overlayIterator) FloatBatch(until int64) ([]int64, []float64) {
	if o.overT != chunkenc.ValNone && o.underT != chunkenc.ValNone {
		until = min(until, max(o.over.AtT(), o.under.AtT())-1)
	}
	return o.single.Batch(o.Iterator, until)
}

// check returns the result of advancing it, and records an error. It asks for one only at the end,
// because Err visits all nested overlays.
func (o *overlayIterator) check(it chunkenc.Iterator, result chunkenc.ValueType) chunkenc.ValueType {
	if result == chunkenc.ValNone && it.Err() != nil {
		o.failed = true
	}
	return result
}

func (o *overlayIterator) pick() chunkenc.ValueType {
	switch {
	case o.failed:
		o.overT, o.underT, o.Iterator = chunkenc.ValNone, chunkenc.ValNone, nil
		return chunkenc.ValNone
	case o.overT != chunkenc.ValNone && (o.underT == chunkenc.ValNone || o.over.AtT() <= o.under.AtT()):
		o.Iterator = o.over
		return o.overT
	case o.underT != chunkenc.ValNone:
		o.Iterator = o.under
		return o.underT
	}
	o.Iterator = nil
	return chunkenc.ValNone
}

func (o *overlayIterator) Err() error { return errors.Join(o.over.Err(), o.under.Err()) }

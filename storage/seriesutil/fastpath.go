// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file, readers.go and compact.go hold what storage and the query engine share for fast
// evaluation: the optional methods of series and iterators, and histogram helpers. A wrapper that
// hides those methods makes queries several times slower.

import (
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// SharedSeries is a series that several goroutines can read concurrently, and more than once.
type SharedSeries interface {
	storage.Series
	// Shared only marks the type.
	Shared()
}

// Sized is implemented by a series that reports its memory to query admission.
type Sized interface {
	// ExtraBytes returns the bytes that the series holds beyond the planner's fixed estimate.
	ExtraBytes() int
}

// Combine returns build(a, b). The result is a SharedSeries if both a and b are.
func Combine(a, b storage.Series, build func(a, b storage.Series) storage.Series) storage.Series {
	x, okA := a.(SharedSeries)
	y, okB := b.(SharedSeries)
	if okA && okB {
		return &combined{build(a, b), x, y}
	}
	return build(a, b)
}

type combined struct {
	storage.Series
	a, b SharedSeries
}

var (
	_ SharedSeries = (*combined)(nil)
	_ Sized        = (*combined)(nil)
)

// Shared implements SharedSeries.
func (*combined) Shared() {}

// ExtraBytes implements Sized. It returns the sum for both series.
func (c *combined) ExtraBytes() (n int) {
	for _, s := range []SharedSeries{c.a, c.b} {
		if sized, ok := s.(Sized); ok {
			n += sized.ExtraBytes()
		}
	}
	return n
}

// Batcher is an iterator that decodes several floats at a time.
type Batcher interface {
	// FloatBatch returns the current sample, which must be a float, and possibly some of the floats
	// that follow it up to the timestamp until. It moves to the last of them. The slices are valid
	// until the next call of any method.
	FloatBatch(until int64) ([]int64, []float64)
}

// Single holds a batch of one sample. The zero value is ready for use.
type Single struct {
	t [1]int64
	v [1]float64
}

// Batch is like Batcher.FloatBatch for any iterator.
func (s *Single) Batch(it chunkenc.Iterator, until int64) ([]int64, []float64) {
	if b, ok := it.(Batcher); ok {
		return b.FloatBatch(until)
	}
	s.t[0], s.v[0] = it.At()
	return s.t[:], s.v[:]
}

// ResetHint returns the hint that an iterator may pass on. A hint describes the step from the
// previous sample of its source, so it only holds if follows is true: the iterator has just
// returned that sample. A reset is always left to be detected from the values.
func ResetHint(hint histogram.CounterResetHint, follows bool) histogram.CounterResetHint {
	if hint == histogram.GaugeType || hint == histogram.NotCounterReset && follows {
		return hint
	}
	return histogram.UnknownCounterReset
}

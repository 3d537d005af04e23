// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

// randomHistogramChunk returns a chunk with numbers of all lengths, which may end in stale markers.
func randomHistogramChunk(t *testing.T, r *rand.Rand) chunkenc.Chunk {
	number := func() int64 { // Powers of two are at the limits of the lengths.
		limit := int64(1) << r.IntN(1+r.IntN(57))
		return []int64{0, limit, limit - 1, limit + 1, r.Int64N(limit)}[r.IntN(5)]
	}
	side := func() (spans []histogram.Span, buckets []int64) {
		for range r.IntN(4) {
			s := histogram.Span{Offset: r.Int32N(9), Length: 1 + r.Uint32N(9)}
			spans, buckets = append(spans, s), append(buckets, make([]int64, s.Length)...)
		}
		return spans, buckets
	}
	h := &histogram.Histogram{Schema: histogram.CustomBucketsSchema, CustomValues: []float64{-1, 0, 0.25, math.Pi, 1e9}}
	if r.IntN(4) > 0 {
		h = &histogram.Histogram{Schema: r.Int32N(13) - 4, ZeroThreshold: []float64{0, 0.001, 0x1p-128, 4}[r.IntN(4)]}
		h.NegativeSpans, h.NegativeBuckets = side()
	}
	if h.PositiveSpans, h.PositiveBuckets = side(); r.IntN(3) == 0 {
		h.CounterResetHint = histogram.GaugeType
	}
	c := chunkenc.NewHistogramChunk()
	a, err := c.Appender()
	require.NoError(t, err)
	at, live := -number(), r.IntN(30)
	for i := range max(1, live+r.IntN(3)) {
		at, h.Count, h.ZeroCount = at+1+number(), h.Count+uint64(number()), h.ZeroCount+uint64(number())
		h.Sum = []float64{h.Sum, h.Sum + 1, r.NormFloat64(), math.Float64frombits(r.Uint64() &^ (1 << 62))}[r.IntN(4)]
		for _, buckets := range [][]int64{h.PositiveBuckets, h.NegativeBuckets} {
			var previous int64
			for k := range buckets {
				n := number()
				buckets[k], previous = buckets[k]+n-previous, n
			}
		}
		sample := h.Copy()
		if sample.ZeroCount = h.ZeroCount; i >= live {
			sample.Sum = math.Float64frombits(value.StaleNaN)
		}
		_, _, a, err = a.AppendHistogram(nil, 0, at, sample, true)
		require.NoError(t, err)
	}
	return c
}

// histogramIterator returns the same samples as chunkenc's iterator for any sequence of Next and
// Seek calls, and fails on a truncated chunk.
func TestHistogramIterator(t *testing.T) {
	got, integers, floats := &histogramIterator{}, &histogram.Histogram{}, &histogram.FloatHistogram{}
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 1))
		c := randomHistogramChunk(t, r)
		if got.reset(c.Bytes()[:r.IntN(len(c.Bytes())-1)]) {
			got.Seek(math.MaxInt64)
			require.Error(t, got.Err(), seed)
		}
		want := c.Iterator(nil)
		require.Same(t, got, chunkIterator(c, got), seed)
		for {
			move := chunkenc.Iterator.Next
			if at := want.AtT() + r.Int64N(1<<r.IntN(30)); r.IntN(5) == 0 {
				move = func(it chunkenc.Iterator) chunkenc.ValueType { return it.Seek(at) }
			}
			vt := move(want)
			if require.Equal(t, vt, move(got), seed); vt == chunkenc.ValNone {
				break
			}
			require.Equal(t, want.AtT(), got.AtT(), seed)
			_, a := want.AtHistogram(&histogram.Histogram{})
			_, b := got.AtHistogram(integers)
			require.True(t, a.Equals(b) && a.CounterResetHint == b.CounterResetHint, "seed %d: %#v, %#v", seed, a, b)
			_, x := want.AtFloatHistogram(&histogram.FloatHistogram{})
			_, y := got.AtFloatHistogram(floats)
			require.True(t, x.Equals(y) && x.CounterResetHint == y.CounterResetHint, "seed %d: %#v, %#v", seed, x, y)
		}
		require.NoError(t, got.Err(), seed)
	}
}

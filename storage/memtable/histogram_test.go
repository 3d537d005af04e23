// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

// counterHistograms returns a function that yields the samples of a series, which sometimes has
// resets, new buckets and stale markers.
func counterHistograms(rng *rand.Rand) func() *histogram.Histogram {
	h := &histogram.Histogram{Schema: rng.Int32N(13) - 4, ZeroThreshold: []float64{0, 0x1p-128, 0x1p-244, 0x1p11, 0.001}[rng.IntN(5)]}
	counts := [2][]int64{make([]int64, rng.IntN(90)), make([]int64, rng.IntN(3))}
	if rng.IntN(3) == 0 {
		h, counts[1] = &histogram.Histogram{Schema: histogram.CustomBucketsSchema}, nil
		h.CustomValues = []float64{-1, 0, 0.0005, 0.001, 1.1, 33554.43, 33554.431, 1e9}
		counts[0] = make([]int64, rng.IntN(5))
	}
	maxBits, offset, calm := rng.IntN(58), rng.Int32N(3), 1+rng.IntN(2000)
	return func() *histogram.Histogram {
		h.CounterResetHint = histogram.CounterResetHint(2 * rng.IntN(2))
		switch rng.IntN(8 + calm) {
		case 0:
			return &histogram.Histogram{Sum: math.Float64frombits(value.StaleNaN)}
		case 1:
			h.CounterResetHint = histogram.CounterReset
		case 2:
			h.CounterResetHint = histogram.GaugeType
		case 3:
			counts[0] = append(counts[0], 0)
		case 4:
			clear(counts[rng.IntN(2)])
		case 5:
			h.ZeroCount = 0
		case 6:
			offset++
		}
		h.ZeroCount += rng.Uint64N(2)
		h.Sum += []float64{0, 1, rng.NormFloat64()}[rng.IntN(3)]
		out := h.Copy()
		out.Count = 1 << 62
		side := func(counts []int64) (spans []histogram.Span, deltas []int64) {
			var previous int64
			for i := range counts {
				// Powers of two and their neighbors are the limits of the codes.
				counts[i] += rng.Int64N(2) * (1<<rng.IntN(maxBits+1) + rng.Int64N(3) - 1)
				deltas, previous = append(deltas, counts[i]-previous), counts[i]
				spans = []histogram.Span{{Offset: offset, Length: uint32(len(counts))}}
			}
			return spans, deltas
		}
		out.PositiveSpans, out.PositiveBuckets = side(counts[0])
		out.NegativeSpans, out.NegativeBuckets = side(counts[1])
		return out
	}
}

func TestSteadyEncoderMatchesTSDB(t *testing.T) {
	rng, steady := rand.New(rand.NewPCG(1, 0)), 0
	for range 400 {
		next, at := counterHistograms(rng), int64(0)
		r := run{maxt: math.MinInt64}
		var want chunkenc.Chunk
		var app chunkenc.Appender
		for range 150 {
			at += 15_000 + rng.Int64N(2)*rng.Int64N(100)
			h := next()
			var err error
			if !r.tsdbChunkAccepts(Sample{T: at, H: h}) {
				want = chunkenc.NewHistogramChunk()
				app, err = want.Appender()
				require.NoError(t, err)
			}
			var c chunkenc.Chunk
			c, _, app, err = app.AppendHistogram(nil, 0, at, h.Copy(), false)
			require.NoError(t, err)
			if c != nil {
				want = c
			}
			_, err = r.add(Sample{T: at, H: h})
			require.NoError(t, err)
			// The state machine reuses its histograms.
			clear(h.PositiveSpans)
			clear(h.PositiveBuckets)
			clear(h.CustomValues)
			require.Equal(t, want.Bytes(), r.current().data)
			if r.extra.open.steady != nil {
				steady++
			}
		}
	}
	require.Greater(t, steady, 30_000)
}

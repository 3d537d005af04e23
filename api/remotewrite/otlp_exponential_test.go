// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/deucaliondb/deucalion/api/remotewrite"
)

// exponential adds a data point of the histogram h, with one zero and the given positive buckets.
func (r resource) exponential(
	temporality pmetric.AggregationTemporality, ms int64, scale int32, buckets ...uint64,
) pmetric.ExponentialHistogramDataPoint {
	h := r.add("h").SetEmptyExponentialHistogram()
	h.SetAggregationTemporality(temporality)
	p := h.DataPoints().AppendEmpty()
	p.SetStartTimestamp(stamp(ms - 1))
	p.SetTimestamp(stamp(ms))
	p.SetScale(scale)
	p.SetZeroCount(1)
	p.SetCount(1)
	p.Positive().BucketCounts().FromRaw(buckets)
	for _, n := range buckets {
		p.SetCount(p.Count() + n)
	}
	return p
}

func TestDeltaOfOnlyZerosKeepsResolution(t *testing.T) {
	r := newReceiver(t, func(c *remotewrite.Config) { c.ConvertDelta = true })
	for ms, d := range []struct {
		scale   int32
		buckets []uint64
	}{{0, nil}, {6, []uint64{1, 2}}, {0, nil}, {-2, []uint64{0}}, {6, []uint64{1}}} {
		m := newResource()
		m.exponential(pmetric.AggregationTemporalityDelta, int64(ms), d.scale, d.buckets...)
		r.export(t, m.md, typeV1).accepted(t)
	}
	first, last := r.histogramAt(t, 0), r.histogramAt(t, 4)
	require.EqualValues(t, 6, last.Schema)
	require.EqualValues(t, 9, last.Count)
	require.GreaterOrEqual(t, first.Schema, last.Schema, "a rising resolution is a counter reset")
}

func TestOTLPZeroThreshold(t *testing.T) {
	for name, tc := range map[string]struct {
		temporality pmetric.AggregationTemporality
		convert     bool
		want        string
	}{
		"cumulative":      {pmetric.AggregationTemporalityCumulative, false, "{count:3, sum:0, [-0.5,0.5]:1, (1,2]:2}"},
		"native delta":    {pmetric.AggregationTemporalityDelta, false, "{count:3, sum:0, [-0.5,0.5]:1, (1,2]:2}"},
		"converted delta": {pmetric.AggregationTemporalityDelta, true, "{count:6, sum:0, [-0.5,0.5]:2, (1,2]:4}"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReceiver(t, func(c *remotewrite.Config) {
				c.ConvertDelta, c.NativeDelta, c.ZeroSamples = tc.convert, !tc.convert, true
			})
			m := newResource()
			m.exponential(tc.temporality, 5, -5, 2).SetZeroThreshold(0.1) // cannot be translated
			for i, threshold := range []float64{0, 0.5, -1, math.NaN(), math.Inf(1)} {
				m.exponential(tc.temporality, int64(10+10*i), 0, 2).SetZeroThreshold(threshold)
			}
			rejected, why := r.export(t, m.md, typeV1).partial(t)
			require.Equal(t, 4, rejected, why)
			require.Zero(t, r.histogramAt(t, 9).Count, "the start timestamp must survive the translation")
			require.Equal(t, "{count:3, sum:0, [-1e-128,1e-128]:1, (1,2]:2}", r.histogramAt(t, 10).String())
			require.Equal(t, tc.want, r.histogramAt(t, 20).String())
		})
	}
}

func TestDeltasWithChangingZeroThresholdAndScale(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		r := newReceiver(t, func(c *remotewrite.Config) { c.ConvertDelta = true })
		for ms := range int64(5) {
			m := newResource()
			p := m.exponential(pmetric.AggregationTemporalityDelta, ms, random.Int32N(4), 1, 2, 0, 6)
			p.SetZeroThreshold([]float64{0, 0.3, 1, 1.5, 3}[random.IntN(5)])
			p.Positive().SetOffset(random.Int32N(12) - 4)
			r.export(t, m.md, typeV1).accepted(t)
			sum := r.histogramAt(t, ms)
			require.NoError(t, sum.Validate())
			require.EqualValues(t, 10*(ms+1), sum.Count)
			require.GreaterOrEqual(t, sum.ZeroThreshold, p.ZeroThreshold())
			if ms > 0 {
				previous := r.histogramAt(t, ms-1)
				require.False(t, sum.ToFloat(nil).DetectReset(previous.ToFloat(nil)), "%v after %v", sum, previous)
			}
		}
	}
}

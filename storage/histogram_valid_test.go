// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/stretchr/testify/require"
)

// The state machine validates histograms as Prometheus 3.16 does. If this test fails after a
// Prometheus upgrade, upstream has changed its rules, and the state machine must not follow.
// Instead, change the test to check the cases on which both agree, and that clients are rejected
// for histograms that upstream rejects.
func TestHistogramValidationIsFrozen(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	pick := func(of ...float64) float64 { return of[rng.IntN(len(of))] }
	spans := func() (out []histogram.Span, n int) {
		for range rng.IntN(3) {
			s := histogram.Span{Offset: int32(pick(0, 0, 1, 2, -1, math.MinInt32, math.MaxInt32)), Length: uint32(pick(0, 1, 2, 3))}
			out, n = append(out, s), n+int(s.Length)
		}
		if rng.IntN(10) == 0 {
			n++
		}
		return out, n
	}
	valid := 0
	for range 200_000 {
		fh := &histogram.FloatHistogram{Schema: int32(pick(0, 1, -4, 8, -53, -53, 9, -5)), ZeroThreshold: pick(0, 0, 0.1), ZeroCount: pick(0, 0, 2, -1), Sum: pick(1, math.NaN())}
		n := 0
		fh.PositiveSpans, n = spans()
		for range n {
			fh.PositiveBuckets = append(fh.PositiveBuckets, pick(1, 1, 1, 2, 0, -1, math.NaN()))
		}
		if rng.IntN(3) == 0 {
			fh.NegativeSpans, n = spans()
			for range n {
				fh.NegativeBuckets = append(fh.NegativeBuckets, pick(1, 1, 2, -1))
			}
		}
		if fh.Schema == -53 || rng.IntN(20) == 0 {
			for i := range rng.IntN(7) {
				fh.CustomValues = append(fh.CustomValues, pick(float64(i), float64(i), float64(i), float64(i), float64(i), 3, math.Inf(1), math.Inf(-1), math.NaN()))
			}
		}
		fh.Count = pick(0, 3, -1)
		require.Equal(t, fh.Validate() == nil, validFloatHistogram(fh), "%+v", fh)

		h := &histogram.Histogram{
			Schema: fh.Schema, ZeroThreshold: fh.ZeroThreshold, ZeroCount: uint64(max(fh.ZeroCount, 0)), Sum: fh.Sum, CustomValues: fh.CustomValues,
			PositiveSpans: fh.PositiveSpans, NegativeSpans: fh.NegativeSpans,
		}
		sum := int64(h.ZeroCount)
		deltas := func(n int) (out []int64) {
			at := int64(0)
			for range n {
				d := int64(pick(0, 1, 1, 2, -1))
				at += d
				sum += at
				out = append(out, d)
			}
			return out
		}
		h.PositiveBuckets, h.NegativeBuckets = deltas(len(fh.PositiveBuckets)), deltas(len(fh.NegativeBuckets))
		h.Count = uint64(max(0, sum+int64(pick(0, 0, 0, 1, -1))))
		require.Equal(t, h.Validate() == nil, validHistogram(h), "%+v", h)
		if validHistogram(h) && len(h.PositiveBuckets) > 0 {
			valid++
		}
	}
	require.Greater(t, valid, 5000)
}

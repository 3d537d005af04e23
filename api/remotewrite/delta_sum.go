// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"

	"github.com/deucaliondb/deucalion/storage"
)

const (
	// maxSumBuckets limits the positive and the negative buckets of an exponential histogram's sum,
	// as in the OpenTelemetry Collector. Beyond it, the resolution is reduced.
	maxSumBuckets = 160
	// maxExactCount is the limit up to which a float64 holds every integer.
	maxExactCount = 1 << 53
)

// accumulate returns sum plus delta, at the time of delta. If sum cannot be continued, it returns
// delta, which is a counter reset. It modifies neither argument.
func accumulate(sum, delta storage.Sample) storage.Sample {
	if !canContinue(sum, delta) {
		return delta
	}
	if delta.H == nil {
		return storage.Sample{ST: sum.ST, T: delta.T, V: sum.V + delta.V}
	}
	h, err := addHistograms(sum.H, delta.H)
	if err != nil {
		return delta
	}
	h.Compact(0)
	for h.Schema > histogram.ExponentialSchemaMin && max(len(h.PositiveBuckets), len(h.NegativeBuckets)) > maxSumBuckets {
		if err := h.ReduceResolution(h.Schema - 1); err != nil {
			return delta
		}
	}
	return storage.Sample{ST: sum.ST, T: delta.T, H: &histogram.Histogram{
		Schema: h.Schema, Count: uint64(h.Count), Sum: h.Sum, CustomValues: h.CustomValues,
		ZeroThreshold: h.ZeroThreshold, ZeroCount: uint64(h.ZeroCount),
		PositiveSpans: h.PositiveSpans, PositiveBuckets: integerBuckets(h.PositiveBuckets),
		NegativeSpans: h.NegativeSpans, NegativeBuckets: integerBuckets(h.NegativeBuckets),
	}}
}

// addHistograms returns sum plus delta, with the lower resolution and the wider zero bucket of the
// two. Prometheus implements addition only for float histograms.
func addHistograms(sum, delta *histogram.Histogram) (*histogram.FloatHistogram, error) {
	h, other := sum.ToFloat(nil), delta.ToFloat(nil)
	// Add widens the zero bucket before it reduces the resolution, and can then count a bucket twice.
	schema := min(h.Schema, other.Schema)
	for _, operand := range []*histogram.FloatHistogram{h, other} {
		if operand.Schema == schema {
			continue
		}
		if err := operand.ReduceResolution(schema); err != nil {
			return nil, err
		}
	}
	if _, _, _, err := h.Add(other); err != nil {
		return nil, err
	}
	// Add drops the buckets of delta that lie within its own zero bucket.
	if !h.UsesCustomBuckets() && !math.IsNaN(h.Sum) {
		h.ZeroCount = h.Count
		for _, count := range slices.Concat(h.PositiveBuckets, h.NegativeBuckets) {
			h.ZeroCount -= count
		}
	}
	return h, nil
}

// ignoreUnusedScale gives an exponential histogram without populated buckets the highest
// resolution, so that it does not lower that of its sum. SDKs send an arbitrary scale then. The sum
// cannot simply adopt a later scale, because PromQL takes a rising resolution for a counter reset.
func ignoreUnusedScale(h *histogram.Histogram) {
	if h != nil && !h.UsesCustomBuckets() && h.Count == h.ZeroCount {
		h.Schema = histogram.ExponentialSchemaMax
		h.PositiveSpans, h.PositiveBuckets, h.NegativeSpans, h.NegativeBuckets = nil, nil, nil, nil
	}
}

// canContinue reports whether delta can be added to sum. A sum that is not finite, which includes a
// stale marker, is abandoned because it would never become finite again.
func canContinue(sum, delta storage.Sample) bool {
	sameType := sum.FH == nil && (sum.H == nil) == (delta.H == nil)
	if sum.T == storage.NoTime || !sameType {
		return false
	}
	if sum.H == nil {
		return isFinite(sum.V)
	}
	sameBounds := sum.H.UsesCustomBuckets() == delta.H.UsesCustomBuckets() && slices.Equal(sum.H.CustomValues, delta.H.CustomValues)
	exact := float64(sum.H.Count)+float64(delta.H.Count) < maxExactCount
	return sameBounds && exact && isFinite(sum.H.Sum)
}

func isFinite(v float64) bool { return !math.IsNaN(v) && !math.IsInf(v, 0) }

// integerBuckets encodes each count as the difference from the previous one.
func integerBuckets(counts []float64) []int64 {
	buckets := make([]int64, len(counts))
	var previous int64
	for i, count := range counts {
		buckets[i] = int64(count) - previous
		previous = int64(count)
	}
	return buckets
}

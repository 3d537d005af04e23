// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"

	"github.com/prometheus/prometheus/model/histogram"
)

// The set of histograms that the log accepts must never change, because during a rolling upgrade
// two versions apply the same entry. Prometheus has tightened its validation before, so this file
// freezes the rules of Prometheus 3.16. Clients are additionally checked against the rules of the
// Prometheus version in go.mod; see packages monitor/appender and api/remotewrite.

const (
	minExponential = -4
	maxExponential = 8
	customBuckets  = -53
)

func validHistogram(h *histogram.Histogram) bool {
	if !validShape(h.Schema, h.CustomValues, h.PositiveSpans, h.NegativeSpans, len(h.PositiveBuckets), len(h.NegativeBuckets)) ||
		h.Schema == customBuckets && (h.ZeroCount != 0 || h.ZeroThreshold != 0) {
		return false
	}
	sum := h.ZeroCount
	for _, deltas := range [][]int64{h.PositiveBuckets, h.NegativeBuckets} {
		n := int64(0)
		for _, d := range deltas {
			if n += d; n < 0 {
				return false
			}
			sum += uint64(n)
		}
	}
	return sum == h.Count || sum < h.Count && math.IsNaN(h.Sum)
}

func validFloatHistogram(h *histogram.FloatHistogram) bool {
	if !validShape(h.Schema, h.CustomValues, h.PositiveSpans, h.NegativeSpans, len(h.PositiveBuckets), len(h.NegativeBuckets)) ||
		h.Schema == customBuckets && (h.ZeroCount != 0 || h.ZeroThreshold != 0) || h.ZeroCount < 0 || h.Count < 0 {
		return false
	}
	for _, counts := range [][]float64{h.PositiveBuckets, h.NegativeBuckets} {
		for _, n := range counts {
			if n < 0 {
				return false
			}
		}
	}
	return true
}

func validShape(schema int32, bounds []float64, positive, negative []histogram.Span, positives, negatives int) bool {
	switch {
	case schema == customBuckets:
		return len(negative)+negatives == 0 && validBounds(bounds, positive, positives)
	case schema >= minExponential && schema <= maxExponential:
		return bounds == nil && validSpans(positive, positives) && validSpans(negative, negatives)
	default:
		return false
	}
}

func validSpans(spans []histogram.Span, buckets int) bool {
	n, end := 0, int64(0)
	for i, s := range spans {
		if i > 0 && s.Offset < 0 || s.Offset == math.MinInt32 {
			return false
		}
		n += int(s.Length)
		if end += int64(s.Offset) + int64(s.Length); end-1 > math.MaxInt32 {
			return false
		}
	}
	return n == buckets
}

func validBounds(bounds []float64, spans []histogram.Span, buckets int) bool {
	for i, b := range bounds {
		if math.IsNaN(b) || i > 0 && b <= bounds[i-1] {
			return false
		}
	}
	if len(bounds) > 0 && math.IsInf(bounds[len(bounds)-1], 1) {
		return false
	}
	n, width := 0, 0
	for _, s := range spans {
		if s.Offset < 0 {
			return false
		}
		n += int(s.Length)
		width += int(s.Offset) + int(s.Length)
	}
	return n == buckets && width <= len(bounds)+1
}

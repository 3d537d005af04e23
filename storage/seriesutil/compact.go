// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

import (
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
)

// CompactHistogram is a faster h.Compact(0): it removes the empty buckets of h, and returns h.
func CompactHistogram(h *histogram.FloatHistogram) *histogram.FloatHistogram {
	h.PositiveSpans, h.PositiveBuckets = compact(h.PositiveSpans, h.PositiveBuckets)
	h.NegativeSpans, h.NegativeBuckets = compact(h.NegativeSpans, h.NegativeBuckets)
	return h
}

func compact(spans []histogram.Span, buckets []float64) ([]histogram.Span, []float64) {
	if len(spans) == 0 || len(spans) == 1 && len(buckets) > 0 && !slices.Contains(buckets, 0) {
		return spans, buckets
	}
	var (
		out        = make([]histogram.Span, 0, 32)
		read, kept int
		gap        int32 // indexes since the last bucket that was kept
	)
	for _, s := range spans {
		gap += s.Offset
		for end := read + int(s.Length); read < end; {
			if buckets[read] == 0 {
				read, gap = read+1, gap+1
				continue
			}
			if gap != 0 || len(out) == 0 {
				out, gap = append(out, histogram.Span{Offset: gap}), 0
			}
			from := read
			for ; read < end && buckets[read] != 0; read, kept = read+1, kept+1 {
				buckets[kept] = buckets[read]
			}
			out[len(out)-1].Length += uint32(read - from)
		}
	}
	return append(spans[:0], out...), buckets[:kept]
}

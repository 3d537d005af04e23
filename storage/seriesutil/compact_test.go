// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

import (
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/stretchr/testify/require"
)

func TestCompactMatchesPrometheus(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	side := func() (spans []histogram.Span, buckets []float64) {
		for i := range r.IntN(5) {
			s := histogram.Span{Offset: r.Int32N(3), Length: r.Uint32N(5)}
			if i == 0 {
				s.Offset--
			}
			spans = append(spans, s)
			for range s.Length {
				buckets = append(buckets, float64(r.IntN(3)))
			}
		}
		return spans, buckets
	}
	for range 10_000 {
		h := &histogram.FloatHistogram{}
		h.PositiveSpans, h.PositiveBuckets = side()
		h.NegativeSpans, h.NegativeBuckets = side()
		require.Equal(t, h.Copy().Compact(0).Copy(), CompactHistogram(h.Copy()).Copy(), "%#v", h)
	}
}

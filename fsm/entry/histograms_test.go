// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

func randomHistogram(rnd *rand.Rand) storage.Sample {
	side := func() (spans []histogram.Span, buckets []int64) {
		for range rnd.IntN(3) {
			spans = append(spans, histogram.Span{Offset: rnd.Int32N(200) - 100, Length: 1 + rnd.Uint32N(50)})
			for range spans[len(spans)-1].Length {
				buckets = append(buckets, int64(rnd.Uint64())>>rnd.IntN(64))
			}
		}
		return spans, buckets
	}
	h := &histogram.Histogram{
		CounterResetHint: histogram.CounterResetHint(rnd.IntN(4)), Schema: rnd.Int32N(13) - 4, Count: rnd.Uint64(), Sum: rnd.Float64(),
	}
	h.PositiveSpans, h.PositiveBuckets = side()
	if rnd.IntN(2) == 0 {
		h.Schema, h.CustomValues = histogram.CustomBucketsSchema, []float64{rnd.Float64(), 1, 2}[:1+rnd.IntN(3)]
	} else {
		h.ZeroThreshold, h.ZeroCount = rnd.Float64(), rnd.Uint64()
		h.NegativeSpans, h.NegativeBuckets = side()
	}
	if rnd.IntN(2) == 0 {
		return storage.Sample{T: rnd.Int64N(5), FH: h.ToFloat(nil)}
	}
	return storage.Sample{T: rnd.Int64N(5), H: h}
}

// The records are those of TSDB's encoder. A recycled histogram must keep nothing of its earlier use.
func TestDecodeHistograms(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 0))
	var got Append
	for range 300 {
		var want Append
		for range 1 + rnd.IntN(20) {
			want.Known.Add(chunks.HeadSeriesRef(rnd.Uint64()), randomHistogram(rnd))
		}
		var enc record.Encoder
		xs := want.Known.Histograms[native]
		if len(xs) > 0 {
			rec, _ := enc.HistogramSamples(xs, nil)
			require.Equal(t, rec, appendHistograms(nil, record.HistogramSamples, xs))
		}
		xs = want.Known.Histograms[custom]
		if len(xs) > 0 {
			require.Equal(t, enc.CustomBucketsHistogramSamples(xs, nil), appendHistograms(nil, record.CustomBucketsHistogramSamples, xs))
		}
		_, payload, err := Open(want.Encode())
		require.NoError(t, err)
		require.NoError(t, got.Decode(payload))
		require.Equal(t, listOf(&want.Known), listOf(&got.Known))
		got.Recycle()
		require.Error(t, got.Decode(payload[:len(payload)-1]))
	}
}

type listedSample struct {
	ref chunks.HeadSeriesRef
	x   storage.Sample
}

func listOf(s *Samples) (all []listedSample) {
	for ref, x := range s.All() {
		all = append(all, listedSample{ref, x})
	}
	return all
}

func TestNormaliseHistograms(t *testing.T) {
	rnd := rand.New(rand.NewPCG(2, 0))
	for range 1000 {
		var s Samples
		added, distinct := rnd.IntN(8), map[seriesTime]bool{}
		for range added {
			ref, x := chunks.HeadSeriesRef(rnd.IntN(4)), randomHistogram(rnd)
			if rnd.IntN(3) == 0 {
				x = storage.Sample{T: x.T}
			}
			s.Add(ref, x)
			distinct[seriesTime{ref, x.T}] = true
		}
		dropped := 0
		s.Normalise(func(chunks.HeadSeriesRef, storage.Sample, bool) { dropped++ })
		require.Equal(t, len(distinct), s.Len())
		require.Equal(t, added-len(distinct), dropped)
	}
}

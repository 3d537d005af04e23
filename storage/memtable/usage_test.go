// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/isolate"
)

// wideHistogram returns a counter histogram with n observations in each bucket.
func wideHistogram(buckets int, n int64) *histogram.Histogram {
	h := &histogram.Histogram{
		Schema: 3, Count: uint64(n) * uint64(buckets), Sum: float64(n) * 1.1,
		PositiveSpans: []histogram.Span{{Length: uint32(buckets)}}, PositiveBuckets: make([]int64, buckets),
	}
	h.PositiveBuckets[0] = n
	return h
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // Empties the pools.
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// Usage is within a quarter of the real growth of the heap, and each kind of sample stays compact.
func TestUsageMatchesHeap(t *testing.T) {
	const numSeries, step = 2000, 15_000
	floats := func(u Usage) int64 { return u.Floats }
	histograms := func(u Usage) int64 { return u.Histograms }
	outOfOrder := func(u Usage) int64 { return u.OutOfOrder }
	late := func(i int64) int64 { return i - 400 }
	for _, c := range []struct {
		name           string
		rounds         int64
		sample         func(i int64) Sample
		account        func(Usage) int64
		maxPerSeries   int64
		limitAppenders bool
	}{
		{"floats", 150, func(i int64) Sample { return Sample{T: i * step, V: float64(i * i)} }, floats, 700, false},
		{"start timestamps", 20, func(i int64) Sample { return Sample{ST: 1, T: i * step, V: float64(i)} }, floats, 400, false},
		{"backlog", 60, func(i int64) Sample { return Sample{T: late(i) * step, V: float64(i)} }, outOfOrder, 300, false},
		{"reversed backlog", 40, func(i int64) Sample { return Sample{T: -i * step, V: float64(i)} }, outOfOrder, 400, false},
		{"histograms", 3, func(i int64) Sample { return Sample{T: i * step, H: wideHistogram(160, i)} }, histograms, 3500, false},
		{"float histograms", 3, func(i int64) Sample { return Sample{T: i * step, FH: wideHistogram(40, i).ToFloat(nil)} }, histograms, 2500, false},
		{"histograms without appenders", 3, func(i int64) Sample { return Sample{T: i * step, H: wideHistogram(160, i)} }, histograms, 400, true},
		{"histogram backlog", 3, func(i int64) Sample { return Sample{T: late(i) * step, H: wideHistogram(160, i)} }, outOfOrder, 500, true},
	} {
		isolate.Run(t, c.name, func(t *testing.T) {
			before := liveHeap()
			m := New()
			if c.limitAppenders {
				m.LimitAppenders(0)
			}
			for i := range numSeries {
				m.Append(m.Add(name(i)), Sample{})
			}
			m.Prepare()
			for i := range c.rounds {
				for ref := range storage.SeriesRef(numSeries) {
					m.Append(ref+1, c.sample(i+1))
				}
				require.NoError(t, m.Commit())
			}
			grown, u := liveHeap()-before, m.Usage()
			require.InEpsilon(t, grown, u.Fixed+u.Labels+u.Samples(), 0.25)
			require.InEpsilon(t, u.Samples(), c.account(u), 0.01)
			require.Less(t, u.Samples()/numSeries, c.maxPerSeries)
		})
	}
}

// Histograms are the same whether or not their appenders are kept, through changes of layout,
// counter resets and stale markers, in every encoding.
func TestDroppedAppendersKeepSamples(t *testing.T) {
	rng := rand.New(rand.NewPCG(11, 12))
	kept, dropped := New(), New()
	dropped.LimitAppenders(0)
	for i := range 16 {
		float, gauge, starts, custom := i&1 != 0, i&2 != 0, i&4 != 0, i&8 != 0
		ref := kept.Add(name(i))
		dropped.Add(name(i))
		buckets, n := 2, int64(1)
		for at := range int64(200) {
			n += rng.Int64N(3)
			buckets += rng.IntN(12) / 11
			if rng.IntN(40) == 0 {
				buckets, n = 2, 1
			}
			stale := rng.IntN(30) == 0
			for _, m := range []*Table{kept, dropped} {
				x := Sample{T: 1000 + at*at, H: wideHistogram(buckets, n)}
				if gauge {
					x.H.CounterResetHint = histogram.GaugeType
				}
				if custom {
					x.H.Schema = histogram.CustomBucketsSchema
					for b := range 100 {
						x.H.CustomValues = append(x.H.CustomValues, float64(b))
					}
				}
				if stale {
					x.H = &histogram.Histogram{Sum: math.Float64frombits(value.StaleNaN)}
				}
				if float {
					x.H, x.FH = nil, x.H.ToFloat(nil)
				}
				if starts {
					x.ST = 1 + at/7*at
				}
				m.Append(ref, x)
				require.NoError(t, m.Commit())
			}
		}
	}
	want := readHistograms(t, kept)
	require.Len(t, want, 16*200)
	require.Equal(t, want, readHistograms(t, dropped))
}

func readHistograms(t *testing.T, m *Table) (out []string) {
	q, err := tsdb.NewBlockQuerier(all(m), math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	var it chunkenc.Iterator
	for set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+")); set.Next(); {
		for it = set.At().Iterator(it); it.Next() != chunkenc.ValNone; {
			at, h := it.AtFloatHistogram(nil)
			h = h.Copy().Compact(0) // Empty buckets depend on the chunk boundaries.
			out = append(out, fmt.Sprint(it.AtST(), at, h.Count, h.Sum, h.PositiveSpans, h.PositiveBuckets, len(h.CustomValues)))
		}
		require.NoError(t, it.Err())
	}
	return out
}

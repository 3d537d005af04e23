// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// wideHistogram returns a histogram whose buckets take one byte each in the log.
func wideHistogram(buckets int) *histogram.Histogram {
	h := &histogram.Histogram{
		Count: uint64(buckets), PositiveSpans: []histogram.Span{{Length: uint32(buckets)}}, PositiveBuckets: make([]int64, buckets),
	}
	h.PositiveBuckets[0] = 1
	return h
}

func numberedSeries(i int) labels.Labels {
	return labels.FromStrings("__name__", "m", "i", strconv.Itoa(i))
}

func liveHeap() int {
	runtime.GC()
	runtime.GC() // The second collection empties the pools.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// A request whose encoding is small may still be too large for a node to decode. Its parts follow
// each other in time, so none is rejected without an out-of-order window.
func TestLargeRequestIsSplitByTime(t *testing.T) {
	for name, test := range map[string]struct {
		series, each, buckets int
		replica               string
	}{
		"floats":                  {series: 300, each: 1000},
		"histograms":              {series: 200, each: 40, buckets: 160},
		"histograms of a replica": {series: 200, each: 40, buckets: 160, replica: "a"},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := newCurrentNode(t)
			fill := func(b *Batch) {
				b.SetReplica(test.replica)
				for i := range test.series {
					b.Series(numberedSeries(i))
					for k := range int64(test.each) {
						x := storage.Sample{T: base + k*minHorizon/10, V: 1}
						if test.buckets > 0 {
							x.H = wideHistogram(test.buckets)
						}
						b.Add(x)
					}
				}
			}
			before := l.len()
			out := commit(t, f, l, fill)
			require.Empty(t, out.Refused)
			require.Equal(t, test.series*test.each, out.Floats+out.Histograms)
			require.Equal(t, test.series*test.each, countSamples(t, openQuerier(t, f)))
			previous := int64(math.MinInt64)
			for i, e := range decodeAppends(t, l, before) {
				require.Less(t, e.SampleBytes(), entry.PartBytes+100*test.series)
				require.Equal(t, i == 0, len(e.Series) > 0, "only the first part needs labels")
				mint, maxt := e.TimeRange()
				require.Greater(t, mint, previous)
				previous = maxt
			}
		})
	}
}

// A part is proposed again with labels if its series are dropped meanwhile.
func TestLargeRequestOutlivesItsSeries(t *testing.T) {
	const series, each = 200, 40
	f, l := newCurrentNode(t)
	forgetAt := l.len() + 2
	l.beforeApply = func(n int, _ []byte) {
		if n == forgetAt {
			l.applyLocked(entry.EncodeForget(entry.Forget{Before: base + each}))
			require.Zero(t, f.SeriesCount())
		}
	}
	out := commit(t, f, l, func(b *Batch) {
		for i := range series {
			b.Series(numberedSeries(i))
			for k := range int64(each) {
				b.Add(storage.Sample{T: base + k, H: wideHistogram(160)})
			}
		}
	})
	require.Equal(t, series*each, out.Histograms)
	require.Equal(t, series*each, countSamples(t, openQuerier(t, f)))
}

func TestOversizedHistogramIsRejected(t *testing.T) {
	f, l := newCurrentNode(t)
	out := commit(t, f, l, func(b *Batch) {
		b.Series(name("h"))
		b.Add(storage.Sample{T: base, H: wideHistogram(entry.MaxDecodedBytes / 8)})
		b.Add(storage.Sample{T: base + 1, H: wideHistogram(1000)})
	})
	require.Equal(t, map[Reason]int{Invalid: 1}, out.Refused)
	require.Equal(t, 1, out.Histograms)
}

// Exemplars and metadata get entries of their own, and do not tear the samples apart.
func TestManyAnnotationsAreSplitOff(t *testing.T) {
	const series = 30_000
	f, l := newCurrentNode(t)
	before, text := l.len(), strings.Repeat("x", 100)
	out := commit(t, f, l, func(b *Batch) {
		for i := range series {
			b.Series(numberedSeries(i))
			b.Add(storage.Sample{T: base + int64(i%2), V: 1})
			b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("trace", text), Ts: base, Value: 1})
			b.Metadata(fmt.Sprint("family", i), metadata.Metadata{Help: text})
		}
	})
	require.Equal(t, series, out.Exemplars)
	require.Len(t, f.MetricMetadata(), series)
	for _, e := range decodeAppends(t, l, before) {
		require.Less(t, e.AnnotationBytes(), entry.PartBytes+1000)
		require.Contains(t, []int{0, series}, e.Len())
	}
}

func commitScrape(t *testing.T, f *FSM, l *raftLog, at int64, series, buckets int) {
	out := commit(t, f, l, func(b *Batch) {
		b.SetWriteOptions(entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 1, By: 1, At: at, Every: 1000, Job: "j"}})
		for i := range series {
			b.Series(numberedSeries(i))
			x := storage.Sample{T: at, V: float64(i)}
			if buckets > 0 {
				x.H = wideHistogram(buckets)
			}
			b.Add(x)
		}
	})
	require.Equal(t, series, out.Floats+out.Histograms)
}

// limitToSmallNode sets the series limit of a cluster whose smallest node has about 512 MiB.
func limitToSmallNode(f *FSM) { f.LimitSeries(SeriesLimit{Bytes: 300 << 20}) }

// allocatedBytes returns what a call of f allocates if no pool has a buffer for it. The counter includes
// other goroutines, so the lowest of several measurements is the exact one.
func allocatedBytes(f func()) int {
	var measured []int
	for range 5 {
		runtime.GC()
		runtime.GC() // A pool keeps its buffers for one collection.
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		measured = append(measured, int(after.TotalAlloc-before.TotalAlloc))
	}
	return slices.Min(measured)
}

// Only Apply decodes a large scrape at once, and nothing keeps its buffers.
func TestLargeScrapeStaysWhole(t *testing.T) {
	const series = 500_000
	f, l := newCurrentNode(t)
	limitToSmallNode(f)
	commitScrape(t, f, l, base, series, 0)
	data := l.entries[l.len()-1]

	allocated := allocatedBytes(func() { require.NoError(t, f.Check(data)) })
	require.Less(t, allocated, entry.PartBytes)

	var values []float64
	for added, err := range f.NewLogReader().ReadPieces(uint64(l.len()), data) {
		require.NoError(t, err)
		require.Less(t, added.Len(), series/10)
		require.Len(t, added.Series, added.Len())
		for _, x := range added.Floats {
			values = append(values, x.V)
		}
	}
	require.Len(t, values, series)
	require.True(t, slices.IsSorted(values))
	require.Zero(t, cap(f.scratch.decodeBuf.Known.Floats))
}

func TestScrapeIsSplitOnlyBeyondTheMemoryOfANode(t *testing.T) {
	const series, buckets = 1000, 5000
	f, l := newCurrentNode(t)
	limitToSmallNode(f)
	commitScrape(t, f, l, base, series/2, buckets)
	require.Len(t, decodeAppends(t, l, l.len()-1)[0].Series, series/2)

	before := l.len()
	commitScrape(t, f, l, base+1000, series, buckets)
	for _, e := range decodeAppends(t, l, before) {
		require.Less(t, e.SampleBytes(), entry.MaxDecodedBytes+10*buckets)
	}
	require.Equal(t, series*3/2, countSamples(t, openQuerier(t, f)))
}

// The positions of rejected samples count through all pieces.
func TestPiecesOmitRejectedSamples(t *testing.T) {
	const series = 50_000
	f, l := newCurrentNode(t)
	put(t, f, l, numberedSeries(series-1), base, -1)
	e := entry.Append{Claim: entry.WriteOptions{Owner: "rule"}}
	for i := range series {
		e.Series = append(e.Series, record.RefSeries{Ref: chunks.HeadSeriesRef(i), Labels: numberedSeries(i)})
		e.Fresh.Add(chunks.HeadSeriesRef(i), storage.Sample{T: base, V: float64(i)})
	}
	data := e.Encode()
	index := l.apply(t, data).Index
	var pieces, accepted, rejected int
	for added, err := range f.NewLogReader().ReadPieces(index, data) {
		require.NoError(t, err)
		pieces++
		rejected += added.Refused
		for _, x := range added.Floats {
			require.EqualValues(t, accepted, x.V)
			accepted++
		}
	}
	require.Greater(t, pieces, 2)
	require.Equal(t, series-1, accepted)
	require.Equal(t, 1, rejected)
}

// The log of an earlier release may have requests of any size.
func TestBuffersOfLargeEntryAreReleased(t *testing.T) {
	const samples = 1_000_000
	f, l := newCurrentNode(t)
	put(t, f, l, name("m"), base, 1)
	var e entry.Append
	for i := range int64(samples) {
		e.Known.Add(1<<40, storage.Sample{T: base + i}) // An unknown ID keeps the samples out of storage.
	}
	data, reader := e.Encode(), f.NewLogReader()
	before := liveHeap()
	for _, err := range reader.ReadPieces(l.apply(t, data).Index, data) {
		require.NoError(t, err)
	}
	require.Less(t, liveHeap()-before, entry.PartBytes)
	runtime.KeepAlive(reader)
}

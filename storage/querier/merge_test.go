// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/memtable"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

var anySeries = labels.MustNewMatcher(labels.MatchRegexp, "s", ".+")

// constantSource returns a source whose series have the value v at each step in [from, to).
func constantSource(t *testing.T, from, to, step int64, v float64, names ...string) *Source {
	table := memtable.New()
	for _, name := range names {
		ref := table.Add(labels.FromStrings("s", name))
		for at := from; at < to; at += step {
			table.Append(ref, memtable.Sample{T: at, V: v})
		}
	}
	require.NoError(t, table.Commit())
	r := table.Reader(from, to)
	index, err := r.Index()
	require.NoError(t, err)
	chunks, err := r.Chunks()
	require.NoError(t, err)
	return &Source{Index: index, Chunks: chunks, MinTime: from, MaxTime: to - 1, Held: 2}
}

func querierFrom(mint int64, sources ...*Source) *Querier {
	return &Querier{Sources: sources, MinTime: mint, MaxTime: math.MaxInt64, Note: func(err error) error { return err }}
}

// readBatches returns the samples of s, and the number of batches that they came in.
func readBatches(t *testing.T, s storage.Series) (samples map[int64]float64, batches int) {
	samples = map[int64]float64{}
	it, last := s.Iterator(nil), int64(math.MinInt64)
	for ; it.Next() != chunkenc.ValNone; batches++ {
		times, values := new(seriesutil.Single).Batch(it, math.MaxInt64)
		require.Greater(t, times[0], last)
		for i, at := range times {
			samples[at], last = values[i], at
		}
	}
	require.NoError(t, it.Err())
	return samples, batches
}

func TestRankAndOrderDecideBetweenSources(t *testing.T) {
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 0))
		mint, want := rng.Int64N(600), map[string]map[int64]float64{}
		sources := make([]*Source, 2+rng.IntN(20))
		for i := range sources {
			from, step, rank := rng.Int64N(1000), 1+rng.Int64N(3), rng.IntN(2)
			to, v := from+1+rng.Int64N(400), float64(100*rank+i) // The lowest value must win.
			var names []string
			for _, n := range rng.Perm(8)[rng.IntN(8):] {
				name := fmt.Sprint(n)
				names = append(names, name)
				for at := from; at < to; at += step {
					if old, ok := want[name][at]; at < mint || ok && old < v {
						continue
					}
					if want[name] == nil {
						want[name] = map[int64]float64{}
					}
					want[name][at] = v
				}
			}
			sources[i] = constantSource(t, from, to, step, v, names...)
			sources[i].Rank = uint64(rank)
		}
		q := querierFrom(mint, sources...)
		all, latest := q.Select(t.Context(), true, nil, anySeries), q.Select(seriesutil.WithFlags(t.Context(), seriesutil.LatestOnly), true, nil, anySeries)
		for _, name := range slices.Sorted(maps.Keys(want)) {
			require.True(t, all.Next() && latest.Next(), "seed %d", seed)
			require.Equal(t, name, all.At().Labels().Get("s"), "seed %d", seed)
			got, _ := readBatches(t, all.At())
			require.Equal(t, want[name], got, "seed %d", seed)
			end := slices.Max(slices.Collect(maps.Keys(got)))
			got, _ = readBatches(t, latest.At())
			require.Equal(t, want[name][end], got[end], "seed %d", seed)
		}
		require.False(t, all.Next())
	}
}

func TestOverlapsKeepTheFastPath(t *testing.T) {
	var sources []*Source
	for i := range int64(50) {
		sources = append(sources, constantSource(t, i*500, i*500+700, 1, float64(i), "a"))
	}
	set := querierFrom(0, sources...).Select(t.Context(), true, nil, anySeries)
	require.True(t, set.Next())
	require.Len(t, set.At().(*overlappingSeries).runs, 2)
	samples, batches := readBatches(t, set.At().(seriesutil.SharedSeries))
	require.Len(t, samples, 49*500+700)
	require.Less(t, batches, len(samples)/20)
}

func TestFirstSetWinsForSamplesAndChunks(t *testing.T) {
	first, second := constantSource(t, 3, 6, 1, 1, "a"), constantSource(t, 0, 8, 1, 2, "a")
	want := map[int64]float64{0: 2, 1: 2, 2: 2, 3: 1, 4: 1, 5: 1, 6: 2, 7: 2}
	for mint := range int64(8) {
		samples := func(s *Source) storage.SeriesSet {
			return querierFrom(mint, s).Select(t.Context(), true, nil, anySeries)
		}
		chunks := func(s *Source) storage.ChunkSeriesSet { return storage.NewSeriesSetToChunkSet(samples(s)) }
		for _, set := range []storage.SeriesSet{
			seriesutil.MergeSets(Overlay, samples(first), samples(second)),
			storage.NewSeriesSetFromChunkSeriesSet(seriesutil.MergeChunkSets(Overlay, chunks(first), chunks(second))),
		} {
			require.True(t, set.Next())
			got, _ := readBatches(t, set.At())
			require.Equal(t, want, got)
		}
		delete(want, mint)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/samplefile"
)

type position struct {
	series string
	t      int64
}

func readBlocks(t *testing.T, dirs []string) map[position]storage.Sample {
	all := map[position]storage.Sample{}
	for _, dir := range dirs {
		q, err := blockfile.OpenQuerier(dir, math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "", ""))
		for set.Next() {
			it := set.At().Iterator(nil)
			for typ := it.Next(); typ != chunkenc.ValNone; typ = it.Next() {
				at := position{set.At().Labels().String(), it.AtT()}
				require.NotContains(t, all, at)
				all[at] = storage.SampleAt(it, typ)
			}
			require.NoError(t, it.Err())
		}
		require.NoError(t, set.Err())
		require.NoError(t, q.Close())
	}
	return all
}

func TestSorterKeepsTheFirstValueInAnyOrder(t *testing.T) {
	for _, bufferBytes := range []int{20_000, 1 << 30} {
		random := rand.New(rand.NewPCG(1, 2))
		sorter := samplefile.NewSorter(t.TempDir(), bufferBytes)
		series := make([]*samplefile.Series, 6)
		want, conflicts := map[position]storage.Sample{}, 0
		for range 1500 {
			i := random.IntN(len(series))
			if series[i] == nil || random.IntN(50) == 0 { // A reader may forget a series.
				series[i] = &samplefile.Series{Labels: labels.FromStrings("__name__", fmt.Sprint("m", i))}
			}
			step, v := random.Int64N(400), random.Int64N(2)
			x := storage.Sample{T: (step - 100) * 600_000} // Two blocks, one of them before 1970.
			switch (int64(i) + step/30) % 4 {
			case 0:
				x.H = tsdbutil.GenerateTestHistogram(v)
			case 1:
				x.FH = tsdbutil.GenerateTestGaugeFloatHistogram(v)
			case 2:
				x.V, x.ST = float64(v), x.T-1
			default:
				x.V = float64(v)
			}
			at := position{series[i].Labels.String(), x.T}
			first, seen := want[at]
			if !seen {
				want[at] = x
			} else if !first.Same(x) {
				conflicts++
			}
			require.NoError(t, sorter.Add(t.Context(), series[i], x))
		}
		dirs, err := sorter.Finish(t.Context())
		require.NoError(t, err)
		require.NoError(t, sorter.Close())
		require.Len(t, dirs, 2)
		require.ErrorContains(t, sorter.Conflicts(), " samples conflict")
		if bufferBytes == 1<<30 { // A run drops its own conflicts first, which can change the count.
			require.ErrorContains(t, sorter.Conflicts(), fmt.Sprint(conflicts, " samples conflict"))
		}
		got := readBlocks(t, dirs)
		require.Len(t, got, len(want))
		for at, x := range want {
			require.True(t, x.Same(got[at]) && x.ST == got[at].ST, "%v: want %v, got %v", at, x, got[at])
		}
	}
}

// sortSteps sorts n samples of each series, and returns the number of samples in each block.
func sortSteps(t *testing.T, series, n int, step time.Duration) (sizes []int) {
	sorter := samplefile.NewSorter(t.TempDir(), 16<<20)
	defer sorter.Close()
	total := 0
	for i := range series {
		s := &samplefile.Series{Labels: labels.FromStrings("__name__", fmt.Sprint("m", i))}
		for k := range int64(n) {
			if err := sorter.Add(t.Context(), s, storage.Sample{T: now + k*step.Milliseconds()}); err != nil {
				t.Fatal(err)
			}
		}
	}
	dirs, err := sorter.Finish(t.Context())
	require.NoError(t, err)
	require.NoError(t, sorter.Conflicts())
	for _, dir := range dirs {
		count, err := blockfile.CountSamples(t.Context(), dir, math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		sizes = append(sizes, int(count.Samples))
		total += int(count.Samples)
	}
	require.Equal(t, series*n, total)
	return sizes
}

func TestSparseHistoryMakesFewBlocks(t *testing.T) {
	require.Less(t, len(sortSteps(t, 2, 3650, 24*time.Hour)), 70)
}

func TestDenseHistoryKeepsShortBlocks(t *testing.T) {
	const series, perBlock = 10, 18 * 3600
	for _, samples := range sortSteps(t, series, 3*perBlock, time.Second) {
		require.LessOrEqual(t, samples, 1<<20)
	}
}

// The samples of a series in one block are all in memory at once.
func TestALongSeriesIsSplit(t *testing.T) {
	for _, samples := range sortSteps(t, 1, 4_000_000, time.Millisecond) {
		require.Less(t, samples, 2_000_000)
	}
}

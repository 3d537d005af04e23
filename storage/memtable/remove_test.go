// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
)

// Appends, removals and copies agree with a list of timestamps, and an emptied Table holds no samples.
func TestRemove(t *testing.T) {
	const ref, step = storage.SeriesRef(1), 15_000
	rng := rand.New(rand.NewPCG(1, 2))
	table, ls := New(), labels.FromStrings("a", "b")
	table.Add(ls)
	var want []int64
	for now := int64(0); now < 5000*step; {
		isHistogram := rng.IntN(3) == 0
		for range 1 + rng.IntN(200) {
			now += step
			x := Sample{T: now, V: float64(now)}
			if isHistogram {
				x = Sample{T: now, H: tsdbutil.GenerateTestHistogram(now)}
			}
			table.Append(ref, x)
			want = append(want, now)
		}
		require.NoError(t, table.Commit())
		if rng.IntN(4) == 0 {
			table.Add(labels.FromStrings("a", "empty"))
			var err error
			table, err = table.WithoutEmptySeries(func(kept labels.Labels) { require.Equal(t, ls, kept) })
			require.NoError(t, err)
		}

		mint := now - rng.Int64N(400*step)
		maxt, before := mint+rng.Int64N(300*step), len(want)
		want = slices.DeleteFunc(want, func(at int64) bool { return mint <= at && at <= maxt })
		removed, err := table.Remove(ref, mint, maxt)
		require.NoError(t, err)
		require.Equal(t, before-len(want), removed)
		var got timeCollector
		_, err = table.Search(ref, &got, new([]byte))
		require.NoError(t, err)
		slices.Sort(got)
		require.True(t, slices.Equal(want, got), "got the timestamps %v instead of %v", got, want)
		last, err := table.Last(ref)
		require.NoError(t, err)
		require.Equal(t, slices.Max(append(slices.Clip(want), math.MinInt64)), last.T)
		require.True(t, len(want) == 0 || last.H != nil || last.V == float64(last.T))
	}
	_, err := table.Remove(ref, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	require.Zero(t, table.Usage().Samples())
	require.Equal(t, 1, table.CountEnded(0, false))
}

// timeCollector is a ChunkSearcher that collects all timestamps.
type timeCollector []int64

func (*timeCollector) Wants(int64, int64) bool { return true }

func (c *timeCollector) Search(e chunkenc.Encoding, data []byte) (bool, error) {
	return false, chunk{encoding: e, data: data}.each(math.MinInt64, func(x Sample) error {
		*c = append(*c, x.T)
		return nil
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"log/slog"
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
)

// series returns a series with the timestamps from to from+n-1, except those in the gap.
func series(name string, from, n int, gap ...int) storage.Series {
	samples := chunks.GenerateSamples(from, n)
	if len(gap) > 0 {
		samples = append(samples[:gap[0]-from], samples[gap[1]-from:]...)
	}
	return storage.NewListSeries(labels.FromStrings("__name__", name), samples)
}

func block(t *testing.T, all ...storage.Series) string {
	dir, err := tsdb.CreateBlock(all, t.TempDir(), 0, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	return dir
}

func TestCount(t *testing.T) {
	dir := block(t, series("a", 10, 500), series("b", 200, 500))
	s, err := CountSamples(t.Context(), dir, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	require.Equal(t, SampleStats{Samples: 1000, MinTime: 10, MaxTime: 699}, s)
	s, err = CountSamples(t.Context(), dir, math.MinInt64, 204)
	require.NoError(t, err)
	require.Equal(t, SampleStats{Samples: 200, MinTime: 10, MaxTime: 204}, s)
}

func TestMissing(t *testing.T) {
	dir := block(t, series("b", 100, 500), series("d", 100, 500))
	for name, c := range map[string]struct {
		stored []storage.Series
		want   uint64
	}{
		"equal":                {[]storage.Series{series("b", 100, 500), series("d", 100, 500)}, 0},
		"superset":             {[]storage.Series{series("a", 0, 9), series("b", 7, 900), series("c", 0, 9), series("d", 100, 501)}, 0},
		"series absent":        {[]storage.Series{series("c", 100, 500), series("d", 100, 500)}, 500},
		"gap":                  {[]storage.Series{series("b", 100, 500, 150, 153), series("d", 100, 500)}, 3},
		"same count, but late": {[]storage.Series{series("b", 100, 500), series("d", 130, 500)}, 30},
		"end absent":           {[]storage.Series{series("b", 100, 200)}, 800},
	} {
		b, err := tsdb.OpenBlock(nil, block(t, c.stored...), nil, nil)
		require.NoError(t, err)
		q, err := tsdb.NewBlockChunkQuerier(b, math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		missing, err := MissingSamples(t.Context(), dir, math.MinInt64, math.MaxInt64, q, func(labels.Labels) int64 { return math.MinInt64 })
		require.NoError(t, err)
		require.Equal(t, c.want, missing, name)
		require.NoError(t, q.Close())
		require.NoError(t, b.Close())
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"log/slog"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
)

func TestWithin(t *testing.T) {
	series := storage.NewListSeries(labels.FromStrings("__name__", "m"), chunks.GenerateSamples(0, 10))
	dir, err := tsdb.CreateBlock([]storage.Series{series}, t.TempDir(), 0, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	defer b.Close()
	m := labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")
	require.NoError(t, b.Delete(t.Context(), 3, 3, m))
	require.NoError(t, b.Delete(t.Context(), 8, 8, m))
	read := func(open func(tsdb.BlockReader, int64, int64) (storage.Querier, error)) (times []int64) {
		q, err := open(b, 1, 6)
		require.NoError(t, err)
		defer q.Close()
		set := q.Select(t.Context(), true, &storage.SelectHints{Start: 1, End: 6}, m)
		require.True(t, set.Next())
		for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
			times = append(times, it.AtT())
		}
		return times
	}
	require.Equal(t, []int64{1, 2, 4, 5, 6}, read(NewQuerier))
	require.Panics(t, func() { read(tsdb.NewBlockQuerier) }, "TSDB is fixed, so within.go is no longer needed")
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"io/fs"
	"log/slog"
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/stretchr/testify/require"
)

var metric = labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")

func timesOf(t *testing.T, set storage.SeriesSet) (times []int64) {
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			times = append(times, it.AtT())
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
	return times
}

// openWithDeletes returns a TSDB whose head has the samples 0 to 9, except for 3, 8 and 9. Its blocks
// span 10 ms.
func openWithDeletes(t *testing.T) *tsdb.DB {
	o := *tsdb.DefaultOptions()
	o.MinBlockDuration, o.MaxBlockDuration, o.MaxBlockChunkSegmentSize = 10, 10, 1<<20
	db, err := OpenDB(t.TempDir(), slog.New(slog.DiscardHandler), nil, o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	db.DisableCompactions()
	for at := range int64(10) {
		add(t, db, "m", at)
	}
	require.NoError(t, db.Delete(t.Context(), 3, 3, metric))
	require.NoError(t, db.Delete(t.Context(), 8, math.MaxInt64, metric))
	return db
}

func add(t *testing.T, db *tsdb.DB, name string, at int64) {
	a := db.Appender(t.Context())
	_, err := a.Append(0, labels.FromStrings("__name__", name), at, 1)
	require.NoError(t, err)
	require.NoError(t, a.Commit())
}

func TestTSDBStillPanics(t *testing.T) {
	q, err := tsdb.NewBlockQuerier(tsdb.NewRangeHead(openWithDeletes(t).Head(), 1, 6), 1, 6)
	require.NoError(t, err)
	defer q.Close()
	require.Panics(t, func() { q.Select(t.Context(), true, nil, metric).Next() }, "TSDB is fixed, so this package is no longer needed")
}

func TestOpenQuerierOwnsItsBlock(t *testing.T) {
	db := openWithDeletes(t)
	require.NoError(t, db.CompactHead(tsdb.NewRangeHead(db.Head(), 0, 9)))
	q, err := OpenQuerier(db.Blocks()[0].Dir(), 1, 6)
	require.NoError(t, err)
	require.Equal(t, []int64{1, 2, 4, 5, 6}, timesOf(t, q.Select(t.Context(), true, nil, metric)))
	require.NoError(t, q.Close())
	_, err = q.(owningQuerier).block.Index()
	require.ErrorIs(t, err, tsdb.ErrClosing)

	_, err = OpenQuerier(t.TempDir(), 1, 6)
	require.ErrorIs(t, err, fs.ErrNotExist)
}

func TestHintsNarrowTheRange(t *testing.T) {
	db := openWithDeletes(t)
	q, err := db.Querier(1, 6)
	require.NoError(t, err)
	defer q.Close()
	chunks, err := db.ChunkQuerier(1, 6)
	require.NoError(t, err)
	defer chunks.Close()
	for hints, want := range map[*storage.SelectHints][]int64{
		nil:                 {1, 2, 4, 5, 6},
		{Start: 2, End: 4}:  {2, 4},
		{Start: 0, End: 99}: {1, 2, 4, 5, 6},
		{Start: 2, End: 4, DisableTrimming: true}: {0, 1, 2, 4, 5, 6, 7},
	} {
		require.Equal(t, want, timesOf(t, q.Select(t.Context(), true, hints, metric)), "%+v", hints)
		require.Equal(t, want, timesOf(t, storage.NewSeriesSetFromChunkSeriesSet(chunks.Select(t.Context(), true, hints, metric))), "%+v", hints)
	}
}

// The open chunk of the series ends with a deleted sample in the last millisecond of the block.
func TestHeadCompaction(t *testing.T) {
	db := openWithDeletes(t)
	add(t, db, "other", 19)
	require.NoError(t, db.Compact(t.Context()))
	require.Len(t, db.Blocks(), 1)
	require.EqualValues(t, 10, db.Blocks()[0].MaxTime())
	q, err := NewQuerier(db.Blocks()[0], math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	require.Equal(t, []int64{0, 1, 2, 4, 5, 6, 7}, timesOf(t, q.Select(t.Context(), true, nil, metric)))
}

func TestAddInterval(t *testing.T) {
	var got tombstones.Intervals
	for _, x := range []tombstones.Interval{
		{Mint: 1, Maxt: 2}, {Mint: 5, Maxt: 8}, {Mint: 4, Maxt: 3}, {Mint: 7, Maxt: math.MaxInt64}, {Mint: 6, Maxt: math.MaxInt64},
	} {
		got = AddInterval(got, x)
	}
	require.Equal(t, tombstones.Intervals{{Mint: 1, Maxt: 2}, {Mint: 5, Maxt: endOfTime}}, got)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// A Ref into an earlier memtable must be renewed, because each memtable numbers its series from 1.
func TestStaleRef(t *testing.T) {
	x := openManual(t)
	x.add("a", base, 1)
	x.add("b", base, 2)
	x.freeze()
	x.add("b", base+60_000, 3) // Gets the ref that "a" had before.
	x.add("a", base+60_000, 4)
	require.Equal(t, "a: 0=1 1=4\nb: 0=2 1=3\n", x.all())
	got, found, err := x.Lookup(x.refs["a"], series("b"), base)
	require.NoError(t, err)
	require.True(t, found)
	require.Equal(t, 2.0, got.V)
	_, found, err = x.Lookup(nil, labels.FromStrings(model.MetricNameLabel, "a"), base)
	require.NoError(t, err)
	require.False(t, found, "a subset of the labels must not match the series")
}

// An open querier keeps its view and its files through every layout change, and releases them on
// Close.
func TestQueryOutlivesTiers(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 3)
	x.freezeFlush()
	x.fill("a", base+1800_000, 3)
	x.freeze()
	x.fill("a", base+3600_000, 3)
	x.add("a", base+3590_000, 7) // Out of order.
	want := x.all()
	q, err := x.Querier(math.MinInt64, math.MaxInt64)
	require.NoError(t, err)

	x.freezeFlush()
	require.Equal(t, want, dump(t, q), "after freeze and flush")
	x.fill("z", base+5*partition, 1)
	x.freezeFlush()
	require.Positive(t, x.compactAll())
	require.Equal(t, want, dump(t, q), "after a compaction")
	x.delete("a", math.MinInt64, math.MaxInt64)
	require.Equal(t, want, dump(t, q), "after a delete")
	require.NoError(t, x.Clean(t.Context()))
	require.Equal(t, want, dump(t, q), "after a tombstone cleanup")
	x.SetCutoff(base + 100*partition)
	require.NoError(t, x.reset("", nil, NoTime))
	require.Equal(t, want, dump(t, q), "after a reset")
	require.Empty(t, x.all())
	require.Greater(t, len(x.live()), 2, "the querier must keep its files")

	require.NoError(t, q.Close())
	require.NoError(t, q.Close(), "Close must be idempotent")
	x.noLeftovers()
}

// A snapshot is not affected by later changes to the store.
func TestSnapshotIsolation(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 3)
	x.fill("b", base, 3)
	x.freezeFlush()
	x.delete("a", base, base) // A block with a delete.
	x.fill("a", base+partition, 3)
	x.freeze()
	x.delete("a", base+partition, base+partition) // A frozen memtable with a delete.
	x.fill("a", base+2*partition, 2)
	want := x.all()
	snap := x.Snapshot()

	x.delete("a", base+60_000, base+partition+60_000)
	x.flush()
	x.delete("b", math.MinInt64, math.MaxInt64)
	require.NoError(t, x.Clean(t.Context()))
	x.compactAll()
	x.SetCutoff(base + 100*partition)
	require.Empty(t, x.all())

	for range 2 { // Persist can be retried.
		dst := t.TempDir()
		files, err := snap.Persist(t.Context(), dst)
		require.NoError(t, err)
		for _, f := range files {
			require.NoError(t, f.Check(dst, true, nil))
		}
		y := openStore(t, Options{Manual: true})
		require.NoError(t, y.reset(dst, files, NoTime))
		require.Equal(t, want, y.all())
		x.delete("a", math.MinInt64, math.MaxInt64)
		y.delete("b", math.MinInt64, math.MaxInt64) // Must not affect the snapshot either.
	}
	snap.Release()
	snap.Release()
	x.noLeftovers()
}

// After a Reset the store no longer flushes the memtables of an earlier snapshot, so Persist must
// not wait for that.
func TestSnapshotOutlivesReset(t *testing.T) {
	for _, background := range []bool{false, true} {
		x := openStore(t, Options{Manual: !background})
		for i := range 6 {
			for k := range 50 {
				x.fill(fmt.Sprint("a", k), base+int64(i)*3600_000, 20)
			}
			x.freeze()
		}
		want := x.all()
		snap := x.Snapshot()
		require.NoError(t, x.reset("", nil, NoTime))
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		dst := t.TempDir()
		files, err := snap.Persist(ctx, dst)
		require.NoError(t, err)
		cancel()
		snap.Release()
		x.noLeftovers()
		require.NoError(t, x.reset(dst, files, NoTime))
		require.Equal(t, want, x.all())
	}
}

// A Reset may install the same blocks that a running flush is about to install. The flush must not
// treat them as its own.
func TestResetWhileFlushing(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 10)
	x.freeze()
	snap := x.Snapshot()
	dir := t.TempDir()
	files, err := snap.Persist(t.Context(), dir)
	require.NoError(t, err)
	snap.Release()

	m := x.frozen[0]
	m.acquire() // As FlushOne does before it writes.
	require.NoError(t, x.reset(dir, files, NoTime))
	x.installFlushed(m, m.blocks)
	m.release()

	snap = x.Snapshot()
	defer snap.Release()
	_, err = snap.Persist(t.Context(), t.TempDir())
	require.NoError(t, err)
}

func TestPersistIsCancelled(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 3)
	x.freezeFlush()
	snap := x.Snapshot()
	defer snap.Release()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := snap.Persist(ctx, t.TempDir())
	require.ErrorIs(t, err, context.Canceled)
	_, err = snap.Persist(t.Context(), filepath.Join(t.TempDir(), "absent", "below"))
	require.NoError(t, err, "Persist must create missing directories")
}

// The limit only counts series that have samples.
func TestSelectLimit(t *testing.T) {
	x := openManual(t)
	for _, name := range []string{"a", "b", "c", "d"} {
		x.add(name, base, 1)
	}
	x.freeze()
	require.NoError(t, x.Delete(base, base, []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "a")}))
	q, err := x.Querier(base, base)
	require.NoError(t, err)
	defer q.Close()
	hints := &promstorage.SelectHints{Start: base, End: base, Func: "series", Limit: 2}
	set := q.Select(t.Context(), true, hints, labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+"))
	var got []string
	for set.Next() {
		got = append(got, set.At().Labels().Get(model.MetricNameLabel))
	}
	require.NoError(t, set.Err())
	require.Equal(t, []string{"b", "c"}, got)
}

// Two stores with the same samples but different layouts write identical block files, which contain
// the samples that a query returns for that range.
func TestWriteBlockIsDeterministic(t *testing.T) {
	const m = int64(60_000)
	dir := t.TempDir()
	var files [2]blocks.Files
	for i := range files {
		x := openManual(t)
		x.fill("a", base, 100)
		if i == 0 {
			x.freezeFlush()
		}
		x.fill("b", base+50*m, 100)
		x.delete("a", base+20*m, base+29*m)
		if i == 0 {
			x.freezeFlush()
			x.compactAll()
		}
		mint, maxt := base+10*m, base+80*m
		out := filepath.Join(dir, string(rune('x'+i)))
		q, err := x.ExactQuerier(mint, maxt)
		require.NoError(t, err)
		meta, err := blocks.Write(t.Context(), out, tsdb.BlockMeta{MinTime: mint, MaxTime: maxt + 1}, func() promstorage.SeriesSet {
			return q.Select(context.Background(), true, nil, named(".+")...)
		})
		require.NoError(t, err)
		require.NoError(t, q.Close())
		require.EqualValues(t, 61+31, meta.Stats.NumSamples)
		require.EqualValues(t, 2, meta.Stats.NumSeries)
		files[i], err = blocks.Sum(out, blocks.Files{})
		require.NoError(t, err)
		require.NoError(t, withBlock(out, func(b *blockfile.Block) error {
			bq, err := tsdb.NewBlockQuerier(b, mint, maxt)
			require.NoError(t, err)
			defer bq.Close()
			require.Equal(t, x.between(mint, maxt), dump(t, bq))
			return nil
		}))
	}
	require.Equal(t, files[0], files[1])
}

func TestWriteEmptyBlock(t *testing.T) {
	out := filepath.Join(t.TempDir(), "out")
	meta, err := blocks.Write(t.Context(), out, tsdb.BlockMeta{}, promstorage.EmptySeriesSet)
	require.NoError(t, err)
	require.Zero(t, meta.Stats.NumSamples)
	require.NoDirExists(t, out)
}

// A remembered gap must not hide a sample, wherever it is stored.
func TestLookupWithGap(t *testing.T) {
	x, rnd := openManual(t), rand.New(rand.NewPCG(1, 0))
	const step, steps = 60_000, 300
	stored := map[string]map[int64]bool{"a": {}, "b": {}}
	for range 150 {
		name, at := string(rune('a'+rnd.IntN(2))), base+rnd.Int64N(steps)*step
		switch n := rnd.IntN(30); {
		case n < 3:
			x.freezeFlush()
		case n < 4:
			x.compactAll()
		case n < 6:
			x.delete(name, at, at+5*step)
			maps.DeleteFunc(stored[name], func(t int64, _ bool) bool { return at <= t && t <= at+5*step })
		case !stored[name][at]:
			x.add(name, at, 1)
			stored[name][at] = true
		}
		var gap Gap
		for _, name := range []string{"a", "b"} {
			for i := range int64(steps) {
				at := base + (i+int64(rnd.IntN(3)))*step
				_, found, err := x.LookupWith(&gap, nil, series(name), at)
				require.NoError(t, err)
				require.Equal(t, stored[name][at], found, "%s at %d", name, at-base)
			}
		}
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
)

const testMinFree = 1 << 30

// testDB is a DB whose free disk space a test controls.
type testDB struct {
	*DB     // Nil while it is stopped.
	t       *testing.T
	dataDir string
	log     *testnode.Solo
	free    atomic.Int64
}

func newTestDB(t *testing.T, free int64) *testDB {
	d := &testDB{t: t, dataDir: t.TempDir(), log: testnode.NewSolo(t)}
	d.free.Store(free)
	d.log.FSM.Storage().DiskBudget().Configure(diskbudget.Config{
		MinFree: testMinFree, DiskSpace: func(string) (int64, int64, error) { return d.free.Load(), 1 << 40, nil },
	})
	t.Cleanup(func() { require.NoError(t, d.stop()) })
	d.restart()
	return d
}

// stop continues after a spill that does not fit, as a shutdown does.
func (d *testDB) stop() error {
	db := d.DB
	if db == nil {
		return nil
	}
	d.DB = nil
	_ = errors.Join(db.Save(), db.Spill())
	return db.Close()
}

func (d *testDB) restart() {
	require.NoError(d.t, d.stop())
	db, err := Open(Options{
		Dir: filepath.Join(d.dataDir, "island"), MemoryDir: filepath.Join(d.dataDir, "island-memory"), FSM: d.log.FSM,
		Shortage: func() bool { return false }, IsGrowing: func() bool { return true },
		Failed: func(string, error) {}, Logger: slog.New(slog.DiscardHandler),
	})
	require.NoError(d.t, err)
	d.DB = db
}

// crash restarts the DB without the spill of a shutdown.
func (d *testDB) crash() {
	require.NoError(d.t, errors.Join(d.Save(), d.Close()))
	d.DB = nil
	d.restart()
}

func (d *testDB) scrape(at int64) {
	require.NoError(d.t, d.chooseTier())
	app := d.Appender(d.t.Context())
	for _, name := range []string{"a", "b"} {
		_, err := app.Append(0, labels.FromStrings("__name__", name), 0, at, 1, nil, nil, storage.AOptions{})
		require.NoError(d.t, err)
	}
	require.NoError(d.t, app.Commit())
}

// stored returns the timestamps by metric.
func (d *testDB) stored() map[string][]int64 {
	q, err := d.Querier(0, math.MaxInt64)
	require.NoError(d.t, err)
	defer func() { require.NoError(d.t, q.Close()) }()
	out := map[string][]int64{}
	set := q.Select(d.t.Context(), false, nil, AllSeries)
	for set.Next() {
		name := set.At().Labels().Get("__name__")
		for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
			out[name] = append(out[name], it.AtT())
		}
	}
	require.NoError(d.t, set.Err())
	return out
}

func TestStoreFollowsTheDisk(t *testing.T) {
	d := newTestDB(t, 2*testMinFree)
	d.scrape(1)
	d.free.Store(testMinFree - 1)
	size := durable.Size(d.dataDir)
	d.scrape(2)
	require.Equal(t, size, durable.Size(d.dataDir), "a low disk gets no samples")
	require.Equal(t, []int64{1, 2}, d.stored()["a"])

	d.restart()
	require.Equal(t, []int64{1, 2}, d.stored()["a"], "a restart on a low disk loses nothing")

	d.free.Store(0)
	d.restart()
	d.scrape(3)
	require.Equal(t, []int64{3}, d.stored()["a"])
	require.ErrorIs(t, d.Complete(), durable.ErrDiskFull, "a merge must not delete unread samples")
	d.free.Store(2 * testMinFree)
	require.NoError(t, d.Complete())
	require.Equal(t, []int64{1, 2, 3}, d.stored()["a"])
}

// scrapeHours scrapes once on the disk, and then hourly in memory. It returns the timestamps.
func (d *testDB) scrapeHours(hours int64) (times []int64) {
	for n := range hours {
		times = append(times, n*time.Hour.Milliseconds()+1)
		d.scrape(times[n])
		d.free.Store(testMinFree - 1)
	}
	return times
}

// A shutdown that runs out of space keeps the newest windows, and the samples that were on the disk.
func TestSpillKeepsTheNewestWindows(t *testing.T) {
	d := newTestDB(t, 2*testMinFree)
	times := d.scrapeHours(8)
	d.diskBudget().Configure(diskbudget.Config{MinFree: testMinFree, DiskSpace: func(string) (int64, int64, error) {
		written, _ := filepath.Glob(filepath.Join(d.dataDir, "island", "spilled", "*[^p]")) // Without those in *.tmp.
		if len(written) >= 2 {
			return testMinFree / 4, 1 << 40, nil
		}
		return testMinFree - 1, 1 << 40, nil
	}})
	d.restart()
	require.Equal(t, slices.Concat(times[:1], times[4:]), d.stored()["a"])
	for _, from := range []int64{2 * Window.Milliseconds(), 3 * Window.Milliseconds()} {
		require.NotEmpty(t, d.BlockOf(from, from+Window.Milliseconds()-1), "the merge can link the block")
	}
}

// Once there is space, a crash loses no samples, and brings no deleted ones back.
func TestSpillWhenSpaceReturns(t *testing.T) {
	d := newTestDB(t, testMinFree-1)
	upkeep := func() {
		for range 5 {
			require.NoError(t, d.Maintain(t.Context()))
		}
	}
	times := d.scrapeHours(5)
	upkeep()
	require.Zero(t, durable.Size(d.dataDir))
	d.free.Store(2 * testMinFree)
	upkeep()
	b := labels.MustNewMatcher(labels.MatchEqual, "__name__", "b")
	_, err := d.log.Propose(t.Context(), entry.EncodeDelete(entry.Delete{Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{{b}}}))
	require.NoError(t, err)
	upkeep()
	later := times[4] + respillAfter.Milliseconds()
	d.scrape(later)
	upkeep()
	d.crash()
	require.Equal(t, map[string][]int64{"a": append(times, later), "b": {later}}, d.stored())
	require.Len(t, d.disk.Load().Blocks(), 3)
}

// The disk is low again when a delete arrives, so the spilled blocks cannot be written a second time.
func TestDeleteKeepsSpilledSamples(t *testing.T) {
	d := newTestDB(t, testMinFree-1)
	times := d.scrapeHours(5)
	require.NoError(t, d.Spill())
	b := labels.MustNewMatcher(labels.MatchEqual, "__name__", "b")
	_, err := d.log.Propose(t.Context(), entry.EncodeDelete(entry.Delete{Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{{b}}}))
	require.NoError(t, err)
	require.NoError(t, d.Maintain(t.Context()))
	d.crash()
	require.Equal(t, map[string][]int64{"a": times}, d.stored())
}

func TestStoreNeedsNoDirectory(t *testing.T) {
	d := newTestDB(t, 2*testMinFree)
	require.NoError(t, d.stop())
	require.NoError(t, os.RemoveAll(d.dataDir))
	require.NoError(t, os.WriteFile(d.dataDir, nil, 0o644))
	d.restart()
	d.scrape(1)
	require.Equal(t, []int64{1}, d.stored()["a"])
}

// A delete applies once, to the samples that both tiers have at that time.
func TestDeletesReachTheStore(t *testing.T) {
	d := newTestDB(t, 2*testMinFree)
	d.scrape(1)
	d.free.Store(testMinFree - 1)
	d.scrape(2)
	a := labels.MustNewMatcher(labels.MatchEqual, "__name__", "a")
	_, err := d.log.Propose(t.Context(), entry.EncodeDelete(entry.Delete{Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{{a}}}))
	require.NoError(t, err)
	require.NoError(t, d.Complete())
	d.scrape(3)
	d.restart()
	require.Equal(t, map[string][]int64{"a": {3}, "b": {1, 2, 3}}, d.stored())
}

func TestMemoryTierKeepsTheNewestSamples(t *testing.T) {
	const series, scrapes, interval, maxBytes = 200, 5000, 15_000, 1 << 20
	d := newTestDB(t, 0)
	m, before, dropped := d.memory.Load(), testnode.LiveHeap(), 0
	for n := range int64(scrapes) {
		app := d.Appender(t.Context())
		for id := range int64(series) {
			_, err := app.Append(0, labels.FromStrings("__name__", "a", "id", fmt.Sprint(id)), 0, n*interval, float64(n*interval*id), nil, nil, storage.AOptions{})
			require.NoError(t, err)
		}
		require.NoError(t, app.Commit())
		if n%40 == 0 {
			more, err := m.trim(t.Context(), maxBytes, Retention)
			require.NoError(t, err)
			dropped += more
		}
	}
	require.Less(t, testnode.LiveHeap()-before, int64(2*maxBytes))
	runtime.KeepAlive(d)
	kept, _, err := m.measure(t.Context(), math.MaxInt64)
	require.NoError(t, err)
	require.Greater(t, dropped, kept)
	require.Equal(t, series*scrapes, kept+dropped)
	mint, maxt := m.bounds()
	require.EqualValues(t, (scrapes-1)*interval, maxt)
	require.Greater(t, maxt-mint, time.Hour.Milliseconds())
	require.NoError(t, d.stop())
	require.Zero(t, durable.Size(d.dataDir))
}

// A merged window frees its disk space, but the newest block must stay.
func TestMergedBlocksAreDeleted(t *testing.T) {
	s := newTestDB(t, 2*testMinFree)
	d, step := s.disk.Load(), Window.Milliseconds()
	d.DisableCompactions()
	for n := range int64(6) {
		s.scrape(n * step)
		s.scrape(n*step + time.Hour.Milliseconds())
	}
	require.NoError(t, d.Compact(t.Context()))
	require.Len(t, d.Blocks(), 4)
	require.Equal(t, d.Blocks()[1].Dir(), s.BlockOf(step, 2*step-1))
	require.Empty(t, s.BlockOf(3*step, 6*step-1), "the head has samples of this range too")

	obsolete := obsoleteBlocks(d.Blocks(), step)
	require.Len(t, obsolete, 2)
	require.Contains(t, obsolete, d.Blocks()[2].Meta().ULID)
	require.Contains(t, obsolete, d.Blocks()[1].Meta().ULID)
}

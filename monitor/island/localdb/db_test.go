// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

const testMinFree = 1 << 30

// testDB is a DB whose free disk space a test controls.
type testDB struct {
	*DB     // Nil while it is stopped.
	t       *testing.T
	dataDir string
	log     *testnode.Solo
	free    atomic.Int64
	dropped prometheus.Counter
}

func newTestDB(t *testing.T, free int64) *testDB { return newTestDBOn(t, free, testnode.NewSolo(t)) }

func newTestDBOn(t *testing.T, free int64, log *testnode.Solo) *testDB {
	d := &testDB{t: t, dataDir: t.TempDir(), log: log, dropped: prometheus.NewCounter(prometheus.CounterOpts{Name: "dropped_total"})}
	d.free.Store(free)
	d.log.FSM.Storage().DiskBudget().Configure(diskbudget.Config{
		MinFree: testMinFree, DiskSpace: func(string) (int64, int64, error) { return d.free.Load(), 1 << 40, nil },
	})
	t.Cleanup(func() { require.NoError(t, d.stop()) })
	d.restart()
	return d
}

// stop continues after a flush that does not fit, as a shutdown does.
func (d *testDB) stop() error {
	db := d.DB
	if db == nil {
		return nil
	}
	d.DB = nil
	_ = errors.Join(db.Save(), db.Flush())
	return db.Close()
}

func (d *testDB) restart() {
	require.NoError(d.t, d.stop())
	d.DB = Open(Options{
		Dir: filepath.Join(d.dataDir, "island"), FSM: d.log.FSM, StartTimestamps: true,
		Shortage: func() bool { return false }, IsGrowing: func() bool { return true }, Failed: func(string, error) {},
		HasCaughtUp: func() bool { return true },
		Dropped:     d.dropped, Logger: slog.New(slog.DiscardHandler),
	})
}

// crash restarts the DB without the flush of a shutdown.
func (d *testDB) crash() {
	require.NoError(d.t, errors.Join(d.Save(), d.Close()))
	d.DB = nil
	d.restart()
}

func (d *testDB) scrape(at int64) {
	require.NoError(d.t, d.Maintain(d.t.Context()))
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
	require.NoError(t, d.Complete())
	require.Equal(t, []int64{1, 2, 3}, d.stored()["a"], "reading needs no space")
}

func TestUnreadSamplesStopTheMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDB(t, testMinFree-1)
		d.scrape(1)
		require.NoError(t, d.stop())
		index, err := filepath.Glob(filepath.Join(d.dataDir, "island", "samples", "*", "index"))
		require.NoError(t, err)
		require.NoError(t, os.Rename(index[0], index[0]+"-away"))
		require.NoError(t, os.Symlink(index[0], index[0])) // Unlike permissions, a loop also stops root.
		d.restart()
		d.scrape(2)
		require.Error(t, d.Complete(), "a merge must not delete unread samples")
		require.NoError(t, os.Rename(index[0]+"-away", index[0]))
		time.Sleep(retryDelay)
		require.NoError(t, d.Complete())
		require.Equal(t, []int64{1, 2}, d.stored()["a"])
	})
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
		written, _ := filepath.Glob(filepath.Join(d.dataDir, "island", "samples", "*[0-9A-Z]")) // Only finished blocks.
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
	later := times[4] + 1
	d.scrape(later)
	upkeep()
	d.crash()
	require.Equal(t, map[string][]int64{"a": append(times, later), "b": {later}}, d.stored())
	require.Len(t, d.parts.Load().blocks, 3)
}

// The disk is low again when a delete arrives, so the spilled blocks cannot be written a second time.
func TestDeleteKeepsSpilledSamples(t *testing.T) {
	d := newTestDB(t, testMinFree-1)
	times := d.scrapeHours(5)
	require.NoError(t, d.Flush())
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

// A delete applies once, to the samples that the store has at that time.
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

func TestLowDiskKeepsTheNewestSamples(t *testing.T) {
	const series, scrapes, interval = 200, 5000, 15 * time.Second
	synctest.Test(t, func(t *testing.T) {
		f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Storage: own.Options{Manual: true}, Memory: testnode.MemoryPolicy(4 << 20)}, "")
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, f.Close()) })
		d, before := newTestDBOn(t, 0, &testnode.Solo{FSM: f}), testnode.LiveHeap()
		for n := range int64(scrapes) {
			time.Sleep(interval)
			app := d.Appender(t.Context())
			for id := range int64(series) {
				ls := labels.FromStrings("__name__", "a", "id", strconv.FormatInt(id, 10))
				if _, err := app.Append(0, ls, 0, time.Now().UnixMilli(), float64(n*15_000*id), nil, nil, storage.AOptions{}); err != nil {
					t.Fatal(err)
				}
			}
			require.NoError(t, app.Commit())
			require.NoError(t, d.Maintain(t.Context()))
		}
		grown := testnode.LiveHeap() - before
		require.Less(t, grown, 2*d.keptBytes())
		require.InEpsilon(t, grown, d.SeriesBytes()+d.SampleBytes(), 0.25)
		kept, dropped := len(d.stored()["a"]), int(testutil.ToFloat64(d.dropped))
		require.Greater(t, dropped, kept)
		require.Equal(t, series*scrapes, kept+dropped)
		mint, maxt := d.Bounds()
		require.Equal(t, time.Now().UnixMilli(), maxt)
		require.Greater(t, maxt-mint, time.Hour.Milliseconds())
		require.NoError(t, d.stop())
		require.Zero(t, durable.Size(d.dataDir))
	})
}

// Each window ends up in one block, which is deleted once it is merged.
func TestMergedBlocksAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, start, step := newTestDB(t, 2*testMinFree), time.Now().UnixMilli(), Window.Milliseconds()
		for n := range 7 {
			d.scrape(time.Now().UnixMilli())
			if n%2 == 0 {
				d.crash() // The restart flushes a part of the window.
				require.NoError(t, d.Maintain(t.Context()))
			}
			time.Sleep(time.Hour)
		}
		d.scrape(time.Now().UnixMilli())
		require.Len(t, d.stored()["a"], 8)
		require.Len(t, d.parts.Load().blocks, 4)
		merged := d.BlockOf(start+step, start+2*step-1)
		require.DirExists(t, merged)
		require.Empty(t, d.BlockOf(start+3*step, start+4*step-1), "the table has samples of this range too")

		d.SetMergedFrom(start + step)
		require.NoError(t, d.Maintain(t.Context()))
		require.Len(t, d.parts.Load().blocks, 1)
		require.NoDirExists(t, merged)
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
)

const testMinFree = 1 << 30

// diskIsland is a node in island mode whose free disk space a test controls.
type diskIsland struct {
	*Island
	t    *testing.T
	log  *testnode.Solo
	free atomic.Int64
}

func newDiskIsland(t *testing.T, free int64) *diskIsland {
	d := &diskIsland{t: t, log: testnode.NewSolo(t)}
	d.free.Store(free)
	d.Island = &Island{
		ctx: t.Context(), stop: func() {}, merging: make(chan struct{}, 1), logger: slog.New(slog.DiscardHandler),
		opts: Options{Dir: t.TempDir(), FSM: d.log.FSM}, shortage: func() bool { return false },
		failures: prometheus.NewCounter(prometheus.CounterOpts{Name: "failures_total"}),
	}
	d.diskBudget().Configure(diskbudget.Config{
		MinFree: testMinFree, DiskSpace: func(string) (int64, int64, error) { return d.free.Load(), 1 << 40, nil },
	})
	t.Cleanup(func() { require.NoError(t, d.Stop()) })
	d.restart()
	return d
}

func (d *diskIsland) restart() {
	require.NoError(d.t, d.Stop())
	require.NoError(d.t, d.ensureStore())
	d.active.Store(&episode{store: d.store.Load()})
}

func (d *diskIsland) scrape(at int64) {
	require.NoError(d.t, d.chooseTier(d.store.Load()))
	app := d.AppenderV2(d.t.Context())
	for _, name := range []string{"a", "b"} {
		_, err := app.Append(0, labels.FromStrings("__name__", name), 0, at, 1, nil, nil, storage.AOptions{})
		require.NoError(d.t, err)
	}
	require.NoError(d.t, app.Commit())
}

func (d *diskIsland) stored() map[string][]int64 {
	q, err := d.store.Load().db.Querier(0, math.MaxInt64)
	require.NoError(d.t, err)
	got, err := selectAll(d.t, q, 0)
	require.NoError(d.t, err)
	return got
}

func TestStoreFollowsTheDisk(t *testing.T) {
	d := newDiskIsland(t, 2*testMinFree)
	d.scrape(1)
	d.free.Store(testMinFree - 1)
	size := durable.Size(d.opts.Dir)
	d.scrape(2)
	require.Equal(t, size, durable.Size(d.opts.Dir), "a low disk gets no samples")
	require.Equal(t, []int64{1, 2}, d.stored()["a"])

	d.restart()
	require.Equal(t, []int64{1, 2}, d.stored()["a"], "a restart on a low disk loses nothing")

	d.free.Store(0)
	d.restart()
	d.scrape(3)
	require.Equal(t, []int64{3}, d.stored()["a"])
	require.ErrorIs(t, d.complete(d.store.Load()), durable.ErrDiskFull, "a merge must not delete unread samples")
	d.free.Store(2 * testMinFree)
	require.NoError(t, d.complete(d.store.Load()))
	require.Equal(t, []int64{1, 2, 3}, d.stored()["a"])
}

// crash restarts the node without the spill of a shutdown.
func (d *diskIsland) crash() {
	s := d.store.Swap(nil)
	require.NoError(d.t, errors.Join(s.save(), s.close()))
	d.restart()
}

// scrapeHours scrapes once on the disk, and then hourly in memory. It returns the timestamps.
func (d *diskIsland) scrapeHours(hours int64) (times []int64) {
	for n := range hours {
		times = append(times, n*time.Hour.Milliseconds()+1)
		d.scrape(times[n])
		d.free.Store(testMinFree - 1)
	}
	return times
}

// A shutdown that runs out of space keeps the newest windows, and the samples that were on the disk.
func TestSpillKeepsTheNewestWindows(t *testing.T) {
	d := newDiskIsland(t, 2*testMinFree)
	times := d.scrapeHours(8)
	d.diskBudget().Configure(diskbudget.Config{MinFree: testMinFree, DiskSpace: func(string) (int64, int64, error) {
		written, _ := filepath.Glob(filepath.Join(d.dir(), "spilled", "*[^p]")) // Without those in *.tmp.
		if len(written) >= 2 {
			return testMinFree / 4, 1 << 40, nil
		}
		return testMinFree - 1, 1 << 40, nil
	}})
	d.restart()
	require.Equal(t, slices.Concat(times[:1], times[4:]), d.stored()["a"])
	for _, from := range []int64{2 * window.Milliseconds(), 3 * window.Milliseconds()} {
		require.NotEmpty(t, d.store.Load().db.blockOf(from, from+window.Milliseconds()-1), "the merge can link the block")
	}
}

// Once there is space, a crash loses no samples, and brings no deleted ones back.
func TestSpillWhenSpaceReturns(t *testing.T) {
	d := newDiskIsland(t, testMinFree-1)
	upkeep := func() {
		for range 5 {
			s := d.store.Load()
			require.NoError(t, errors.Join(d.applyDeletes(s), d.spillIfSpace(s)))
		}
	}
	times := d.scrapeHours(5)
	upkeep()
	require.Zero(t, durable.Size(d.opts.Dir))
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
	require.Len(t, d.store.Load().db.disk.Load().Blocks(), 3)
}

// The samples of all series are cut to two hours only if that makes space for the refused ones.
func TestRefusedSeriesTrimTheMemoryTier(t *testing.T) {
	for name, c := range map[string]struct {
		ended, room, added int
		trims              bool
	}{
		"live series":      {ended: 0, added: 100},
		"few ended series": {ended: 10, added: 100},
		"oversized target": {ended: 100, room: 600, added: 5000},
		"churn":            {ended: 700, room: 100, added: 400, trims: true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDiskIsland(t, 0)
			d.opts.Appendable = appender.New(appender.Options{FSM: d.log.FSM})
			d.dropped = prometheus.NewCounter(prometheus.CounterOpts{Name: "dropped_total"})
			d.log.FSM.LimitSeries(fsm.SeriesLimit{Series: int64(900 + c.room)})
			scrape := func(job string, n int, hour int64) error {
				return appendSeries(d.AppenderV2(t.Context()), job, n, hour*time.Hour.Milliseconds())
			}
			require.NoError(t, scrape("ended", c.ended, 0))
			for hour := range int64(6) {
				require.NoError(t, scrape("live", 900-c.ended, hour))
			}
			require.ErrorIs(t, scrape("new", c.added, 5), fsm.ErrTooManySeries)
			s := d.store.Load()
			s.trimmedAt = time.Time{}
			require.NoError(t, d.trim(s))
			oldest, _ := s.db.bounds()
			require.Equal(t, c.trims, oldest > 0)
			require.Equal(t, c.trims, scrape("new", c.added, 6) == nil)
		})
	}
}

func TestStoreNeedsNoDirectory(t *testing.T) {
	d := newDiskIsland(t, 2*testMinFree)
	require.NoError(t, d.Stop())
	require.NoError(t, os.RemoveAll(d.opts.Dir))
	require.NoError(t, os.WriteFile(d.opts.Dir, nil, 0o644))
	d.restart()
	d.scrape(1)
	require.Equal(t, []int64{1}, d.stored()["a"])
}

// A delete applies once, to the samples that both tiers have at that time.
func TestDeletesReachTheStore(t *testing.T) {
	d := newDiskIsland(t, 2*testMinFree)
	d.scrape(1)
	d.free.Store(testMinFree - 1)
	d.scrape(2)
	a := labels.MustNewMatcher(labels.MatchEqual, "__name__", "a")
	_, err := d.log.Propose(t.Context(), entry.EncodeDelete(entry.Delete{Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{{a}}}))
	require.NoError(t, err)
	require.NoError(t, d.complete(d.store.Load()))
	d.scrape(3)
	d.restart()
	require.Equal(t, map[string][]int64{"a": {3}, "b": {1, 2, 3}}, d.stored())
}

func TestMemoryTierKeepsTheNewestSamples(t *testing.T) {
	const series, scrapes, interval, maxBytes = 200, 5000, 15_000, 1 << 20
	d := newDiskIsland(t, 0)
	m, before, dropped := d.store.Load().db.memory.Load(), testnode.LiveHeap(), 0
	for n := range int64(scrapes) {
		require.NoError(t, appendSeries(d.AppenderV2(t.Context()), "a", series, n*interval))
		if n%40 == 0 {
			more, err := m.trim(t.Context(), maxBytes, retention)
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
	require.NoError(t, d.Stop())
	require.Zero(t, durable.Size(d.opts.Dir))
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"io"
	"net/http"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// cacheTest reads an unmerged outage once a second, and counts the requests to the former island.
type cacheTest struct {
	*gapTest
	requests int
}

func newCacheTest(t *testing.T) *cacheTest {
	time.Sleep(time.Second) // The intervals of scrapeTarget start here.
	c := &cacheTest{gapTest: newGapTest(t, outage{time.Now().Add(-time.Minute), time.Now()})}
	_, err := c.log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: time.Hour}))
	require.NoError(t, err)
	ask := c.reader.askPeer
	c.reader.askPeer = func(ctx context.Context, id, method, uri string, h http.Header, body io.Reader) (*http.Response, error) {
		c.requests++
		return ask(ctx, id, method, uri, h, body)
	}
	return c
}

// pass lets time pass, and returns the number of requests. Each read must equal one without a cache.
func (c *cacheTest) pass(d time.Duration) (requests int) {
	c.Helper()
	for range d / time.Second {
		time.Sleep(time.Second)
		s, old := c.former.store.Load(), c.reader.gap.Load()
		r, err := c.former.readRecord()
		require.NoError(c, err)
		status := protocol.IslandStatus{Covers: true, Store: true, Oldest: r.latest().From, Newest: s.newest()}
		status.Changed = s.changes.lastChange(c.former.opts.FSM, &s.db.Writers, r.Outages)
		u, _ := peer{"former", status}.unmerged(r)
		islands := []unmerged{u}
		read := func(cache *gapCache) map[string][]int64 {
			c.reader.gap.Store(&gap{outage: r.latest(), islands: islands, cache: cache})
			got, err := selectAll(c.T, c.querier(c.reader.Source()), 0)
			require.NoError(c, err)
			return got
		}
		want := read(&gapCache{})
		c.requests = 0
		require.Equal(c, want, read(nextCache(old, islands, 0)))
		requests += c.requests
	}
	return requests
}

// A former island that had to answer each evaluation of each rule would have no CPU time left, and
// the rules would miss evaluations until its merge ends.
func TestUnmergedSamplesAreFetchedOncePerChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 15 * time.Second
		c := newCacheTest(t)
		slot := func(n int64) int64 { return time.Now().UnixMilli() + n*interval.Milliseconds() }
		for n := int64(-3); n < 0; n++ {
			scrapeTarget(t, c.former, slot(n), "kept", "ended")
		}
		require.Equal(t, 1, c.pass(interval))

		scrapeTarget(t, c.former, slot(-1), "kept", "ended")
		require.Equal(t, 1, c.pass(interval), "a slow scrape of the island")

		scrapeTarget(t, c.cluster, slot(-4)+4, "kept")
		require.Equal(t, 1, c.pass(interval), "a queued scrape of the cluster replaces one of the island")

		scrapeTarget(t, c.cluster, slot(0), "kept")
		require.Equal(t, 1, c.pass(interval), "the cluster's next scrape ends a series")

		scrapeTarget(t, c.cluster, slot(-5)+4, "kept")
		require.Equal(t, 1, c.pass(interval), "a queued scrape arrives after a later one")

		for range 2 * lookback / interval {
			scrapeTarget(t, c.cluster, slot(0), "kept")
			require.Zero(t, c.pass(interval))
		}

		var changes kv.Changes
		kv.LastImport.Set(&changes, 7)
		require.NoError(t, c.cluster.Put(t.Context(), 0, changes))
		require.Equal(t, 1, c.pass(interval), "another island has merged its samples")
	})
}

func TestUnmergedAlertEndsWhenItsStateChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCacheTest(t)
		record := func(to storage.AppenderV2, state string) {
			_, err := to.Append(0, labels.FromStrings("__name__", "ALERTS", "alertstate", state), 0, time.Now().UnixMilli(), 1, nil, nil, storage.AOptions{})
			require.NoError(t, errors.Join(err, to.Commit()))
		}
		record(c.former.AppenderV2(t.Context()), "pending")
		c.pass(time.Second)
		record(c.cluster.AppenderV2(t.Context()), "firing")
		require.Equal(t, 1, c.pass(time.Second))
	})
}

// Other series would send the whole rule to Prometheus's engine.
func TestUnmergedSeriesCanBeStreamed(t *testing.T) {
	g := newGapTest(t, outage{time.UnixMilli(0), time.UnixMilli(60_000)})
	scrapeTarget(t, g.former, 1000, "new")
	scrapeTarget(t, g.cluster, 16_000)
	q := g.querier(g.reader.Source())
	defer q.Close()
	set := q.Select(t.Context(), false, nil, localdb.AllSeries)
	for range 2 {
		require.True(t, set.Next())
		require.Implements(t, (*seriesutil.SharedSeries)(nil), set.At())
	}
}

func TestQueriesLeaveRoomForRulesInGapCache(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 30))
	var c gapCache
	third := cachedRead{bytes: memory.Limit() / gapMemoryDivisor / 3}
	require.True(t, c.add("a", third, false))
	for range 3 {
		require.False(t, c.add("b", third, false))
	}
	require.True(t, c.add("c", third, true))
	require.False(t, c.add("d", third, true))
}

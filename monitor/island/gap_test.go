// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/gate"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// gapTest has a node that reads an outage from a former island. Both have the same replicated state.
type gapTest struct {
	*testing.T
	reader, former *Island
	log            *testnode.Solo
	cluster        *appender.Appendable
	fail           func(w http.ResponseWriter) // If set, it replaces the former island's response.
}

func newGapTest(t *testing.T, o outage) *gapTest {
	log := testnode.NewSolo(t)
	g := &gapTest{T: t, log: log, former: activeIsland(t, 1<<30), cluster: appender.New(appender.Options{FSM: log.FSM, Clock: testnode.Lone("n1"), Proposer: log})}
	var changes kv.Changes
	recordKey.Set(&changes, outageRecord{Alive: time.Now(), Outages: []outage{o}})
	require.NoError(t, g.cluster.Put(t.Context(), 0, changes))
	g.former.opts.FSM = log.FSM
	markScraped(g.former)
	g.reader = &Island{
		opts: Options{FSM: log.FSM}, logger: slog.New(slog.DiscardHandler), clientReads: gate.New(1),
		failures: prometheus.NewCounter(prometheus.CounterOpts{Name: "failures"}),
	}
	g.reader.askPeer = func(ctx context.Context, _, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
		w := httptest.NewRecorder()
		if g.fail != nil {
			g.fail(w)
		} else {
			g.former.serveRead(w, httptest.NewRequestWithContext(ctx, method, uri, body))
		}
		return w.Result(), nil
	}
	p := peer{"former", protocol.IslandStatus{Covers: true, Store: true}}
	g.reader.gap.Store(&gap{outage: o, cache: &gapCache{}, islands: []unmerged{{peer: p, maxt: o.timestamps().To}}})
	return g
}

func (g *gapTest) querier(from storage.Queryable) storage.Querier {
	q, err := from.Querier(0, 1<<50)
	require.NoError(g, err)
	return q
}

// selectAll returns the timestamps from the given time on, by metric.
func selectAll(t *testing.T, q storage.Querier, from int64) (map[string][]int64, error) {
	defer func() { require.NoError(t, q.Close()) }()
	out := map[string][]int64{}
	set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		name, it := set.At().Labels().Get("__name__"), set.At().Iterator(nil)
		for v := it.Seek(from); v != chunkenc.ValNone; v = it.Next() {
			out[name] = append(out[name], it.AtT())
		}
	}
	return out, set.Err()
}

// Before the merge, each reader sees each interval once.
func TestReadersSeeTheOutage(t *testing.T) {
	g := newGapTest(t, outage{time.UnixMilli(16_000), time.UnixMilli(61_000)})
	scrapeTarget(t, g.cluster, 1000, "old")
	scrapeTarget(t, g.cluster, 28_000, "both") // A late scrape.
	for _, at := range []int64{16_000, 31_000, 46_004, 61_000} {
		scrapeTarget(t, g.former, at, "both", "new")
	}
	scrapeTarget(t, g.cluster, 61_003, "both")
	both := []int64{28_000, 31_000, 46_004, 61_003}
	want := map[string][]int64{"both": both, "new": {31_000, 46_004, 61_003}, "old": {1000}, "up": append([]int64{1000}, both...)}
	for _, source := range []storage.SampleAndChunkQueryable{g.reader.Source(), g.reader.Complete(g.reader.opts.FSM.ExactQueryable())} {
		got, err := selectAll(t, g.querier(source), 0)
		require.NoError(t, err)
		require.Equal(t, want, got, "the series new ends with a stale marker")

		q, err := source.ChunkQuerier(0, 1<<50)
		require.NoError(t, err)
		set := storage.NewSeriesSetFromChunkSeriesSet(q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "new")))
		require.True(t, set.Next())
		require.Equal(t, chunkenc.ValFloat, set.At().Iterator(nil).Seek(46_004))
		require.NoError(t, q.Close())
	}

	g.fail = func(w http.ResponseWriter) { w.WriteHeader(http.StatusInternalServerError) }
	got, err := selectAll(t, g.querier(g.reader.Source()), 0)
	require.NoError(t, err)
	require.Equal(t, want, got, "the series are fetched only once")
}

// The quorum is lost again after another island has merged its scrapes of the first outage.
func TestSecondOutageReadsEachIntervalOnce(t *testing.T) {
	g := newGapTest(t, outage{time.UnixMilli(1000), time.UnixMilli(61_000)})
	for _, at := range []int64{16_000, 31_000, 46_000, 76_000} {
		scrapeTarget(t, g.former, at, "x")
	}
	scrapeTarget(t, g.cluster, 16_004, "x")
	scrapeTarget(t, g.cluster, 46_004, "x")
	g.former.active.Load().overlap = writers.Range{From: 16_000, To: 61_000}
	got, err := selectAll(t, g.querier(g.former.Source()), 0)
	require.NoError(t, err)
	want := []int64{16_004, 31_000, 46_004, 76_000}
	require.Equal(t, map[string][]int64{"x": want, "up": want}, got)
}

// The merge completes between the opening of a querier and its Select.
func TestReadersSeeTheMerge(t *testing.T) {
	g := newGapTest(t, outage{time.UnixMilli(0), time.UnixMilli(60_000)})
	q := g.querier(g.reader.Source())
	scrapeTarget(t, g.cluster, 1000)
	g.former.store.Store(nil)
	got, err := selectAll(t, q, 0)
	require.NoError(t, err)
	require.Equal(t, map[string][]int64{"up": {1000}}, got)
	require.Zero(t, testutil.ToFloat64(g.reader.failures))
}

// Each reader learns of a gap that cannot be read, and one reader's failure does not affect the next.
func TestUnreadableGap(t *testing.T) {
	budget := readbudget.New(readbudget.Options{Memory: testnode.MemoryPolicy(1 << 30), Logger: slog.New(slog.DiscardHandler)})
	defer func() { require.NoError(t, budget.Close()) }()
	broken := func(w http.ResponseWriter) { w.WriteHeader(http.StatusInternalServerError) }
	tooLarge := func(w http.ResponseWriter) {
		w.Header().Set(headerIndex, "0")
		frames, frame := remote.NewChunkedWriter(w, noFlush{}), make([]byte, maxResponseBytes)
		_, _ = frames.Write(frame)
	}
	for name, c := range map[string]struct {
		age           time.Duration
		kind          string
		strict, fails bool
		optional      bool
		fail          func(http.ResponseWriter)
	}{
		"query":                    {fail: broken},
		"federation":               {strict: true, fails: true, fail: broken},
		"federation, node cut off": {strict: true, optional: true, fail: broken},
		"rule after the outage":    {kind: readbudget.KindRule, fails: true, fail: broken},
		"rule later":               {age: recoveryTimeout, kind: readbudget.KindRule, fail: broken},
		"rule that reads too much": {age: recoveryTimeout, kind: readbudget.KindRule, fails: true, fail: tooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 30))
			g := newGapTest(t, outage{time.UnixMilli(0), time.Now().Add(-c.age)})
			scrapeTarget(t, g.former, 1000)
			g.reader.gap.Load().islands[0].optional = c.optional
			source := g.reader.Source()
			if c.strict {
				source = g.reader.Complete(g.reader.opts.FSM)
			}
			ctx, read := budget.Begin(t.Context(), c.kind, "")
			defer read.End()
			q := g.querier(source)
			defer q.Close()
			g.fail = c.fail
			set := q.Select(ctx, false, nil, localdb.AllSeries)
			require.False(t, set.Next())
			require.Equal(t, c.fails, set.Err() != nil, set.Err())
			require.Equal(t, !c.fails, len(set.Warnings()) == 1)

			g.fail = nil
			got, err := selectAll(t, g.querier(source), 0)
			require.NoError(t, err)
			require.Equal(t, map[string][]int64{"up": {1000}}, got)
		})
	}
}

func TestIslandsThatDiffer(t *testing.T) {
	series := func(times ...int64) *fetchedSeries {
		s := openTestStore(t)
		write(t, s, "x", times...)
		q, err := s.db.Querier(0, 1<<50)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, q.Close()) })
		set := q.Select(t.Context(), false, nil, localdb.AllSeries)
		require.True(t, set.Next())
		return newFetchedSeries(set.At())
	}
	all, differ := combine([]*fetchedSeries{series(1000, 16_000), series(1000, 16_000)})
	require.Len(t, all, 1)
	require.False(t, differ)

	all, differ = combine([]*fetchedSeries{series(16_000, 31_000), series(1000, 16_004, 31_004, 46_000)})
	require.True(t, differ)
	var times []int64
	for it := all[0].Iterator(nil); it.Next() != chunkenc.ValNone; {
		times = append(times, it.AtT())
	}
	require.Equal(t, []int64{1000, 16_000, 31_000, 46_000}, times)
}

// Only an outage makes rules and strict readers depend on a former island.
func TestUnmergedRange(t *testing.T) {
	end := time.Now().Add(-time.Hour).Truncate(time.Second)
	r := outageRecord{Outages: []outage{{end.Add(-5 * time.Hour), end}}}
	_, found := peer{"cut off", protocol.IslandStatus{Since: end.Add(time.Minute), Oldest: end.Add(time.Minute), Newest: time.Now()}}.unmerged(r)
	require.False(t, found)

	u, found := peer{"was cut off", protocol.IslandStatus{Oldest: end.Add(time.Minute), Newest: time.Now()}}.unmerged(r)
	require.True(t, found)
	require.True(t, u.optional)

	u, found = peer{"merging", protocol.IslandStatus{Oldest: end.Add(-5 * time.Hour), Newest: end, MergedFrom: end.Add(-time.Hour)}}.unmerged(r)
	require.True(t, found)
	require.False(t, u.optional)
	require.Equal(t, end.Add(-time.Hour).UnixMilli()-1, u.maxt)

	u, _ = peer{"no oldest sample", protocol.IslandStatus{Newest: time.Now()}}.unmerged(r)
	require.Equal(t, end.Add(outageMargin).UnixMilli(), u.maxt)
}

// A counter is reset during the outage. The replicated samples around it look like one increase.
func TestHistogramResetInGap(t *testing.T) {
	g := newGapTest(t, outage{time.UnixMilli(0), time.UnixMilli(30_000)})
	for n, x := range []struct {
		to    storage.AppendableV2
		count uint64
	}{{g.cluster, 1}, {g.former, 9}, {g.cluster, 2}} {
		app := x.to.AppenderV2(t.Context())
		h := &histogram.Histogram{Count: x.count, ZeroCount: x.count}
		_, err := app.Append(0, labels.FromStrings("__name__", "h"), 0, int64(n)*15_000, 0, h, nil, storage.AOptions{})
		require.NoError(t, errors.Join(err, app.Commit()))
	}
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 100, Timeout: time.Minute})
	resets, err := rules.EngineQueryFunc(engine, g.reader.Source())(t.Context(), "resets(h[1m])", time.UnixMilli(30_000))
	require.NoError(t, err)
	require.Len(t, resets, 1)
	require.EqualValues(t, 1, resets[0].F)
}

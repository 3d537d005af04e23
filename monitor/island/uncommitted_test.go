// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// silentLog applies entries, but never acknowledges them.
type silentLog struct {
	*testnode.Solo
	applied func()
}

func (l silentLog) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	if _, err := l.Solo.ProposeWith(ctx, data, mode); err != nil {
		return fsm.Result{}, err
	}
	l.applied()
	<-ctx.Done()
	return fsm.Result{}, ctx.Err()
}

// Island mode starts during the commit of one scrape, while another waits behind it. A third scrape
// outlasts island mode.
func TestUncommittedScrapesGoToTheIsland(t *testing.T) {
	i, log := activeIsland(t, 1<<30), testnode.NewSolo(t)
	e := i.active.Swap(nil)
	enter := func() {
		i.active.Store(e)
		i.untilIsland.Swap(newProgress()).cancel()
	}
	i.ctx, i.opts.FSM = t.Context(), log.FSM
	i.untilIsland.Store(newProgress())
	i.opts.Appendable = appender.New(appender.Options{FSM: log.FSM, Clock: testnode.Lone("n1"), Proposer: silentLog{log, enter}})
	healthy := appender.New(appender.Options{FSM: log.FSM, Clock: testnode.Lone("n1"), Proposer: log})
	ctx := appender.WithParams(t.Context(), appender.Params{Claim: entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 1, By: 1, Every: 1}}})
	scrape := func(to storage.AppendableV2, at int64, names ...string) storage.AppenderV2 {
		app := to.AppenderV2(ctx)
		for _, name := range names {
			var h *histogram.Histogram
			if name == "histogram" {
				h = &histogram.Histogram{Count: 1, ZeroCount: 1}
			}
			_, err := app.Append(0, labels.FromStrings("__name__", name), 0, at, 1, h, nil, storage.AOptions{})
			require.NoError(t, err)
		}
		return app
	}
	stored := func(in storage.Queryable) map[string][]int64 {
		q, err := in.Querier(0, 10)
		require.NoError(t, err)
		got, err := selectAll(t, q, 0)
		require.NoError(t, err)
		return got
	}
	require.NoError(t, scrape(healthy, 1, "old").Commit())
	running, waiting := scrape(i, 2, "old", "new", "histogram"), scrape(i, 3, "old", "new", "histogram")
	i.opts.Appendable = healthy
	slow := scrape(i, 5, "slow")
	require.NoError(t, running.Commit())
	local := scrape(i, 4, "old", "new", "histogram")
	require.NoError(t, waiting.Commit())
	require.NoError(t, local.Commit())

	require.Equal(t, map[string][]int64{"old": {1, 2}, "new": {2}, "histogram": {2}}, stored(log.FSM))
	require.Equal(t, map[string][]int64{"old": {2, 3, 4}, "new": {2, 3, 4}, "histogram": {2, 3, 4}}, stored(e.db))
	require.Equal(t, []int64{1, 2, 3, 4}, stored(i.Source())["old"])

	i.active.Store(nil)
	require.NoError(t, slow.Commit())
	require.Equal(t, []int64{5}, stored(log.FSM)["slow"])
}

// islandAfterTakeover returns an island that has scraped the series y of a target twice, after the
// cluster has scraped x and y.
func islandAfterTakeover(t *testing.T) *Island {
	i, log := activeIsland(t, 1<<30), testnode.NewSolo(t)
	_, err := log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	require.NoError(t, err)
	i.ctx, i.opts.FSM = t.Context(), log.FSM
	i.untilIsland.Store(newProgress())
	i.opts.Appendable = appender.New(appender.Options{FSM: log.FSM, Clock: testnode.Lone("n1"), Proposer: log})
	scrapeTarget(t, i.opts.Appendable, 1000, "x", "y")
	scrapeTarget(t, i, 16_000, "y")
	scrapeTarget(t, i, 31_000, "y")
	return i
}

// A target dies together with the node that has scraped it, so the island's loop knows no series.
func TestFirstScrapeEndsReplicatedSeries(t *testing.T) {
	i := islandAfterTakeover(t)
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 100, Timeout: time.Minute})
	for at, want := range map[int64]int{15_999: 2, 16_000: 1, 31_000: 1} {
		visible, err := rules.EngineQueryFunc(engine, i.Source())(t.Context(), `{__name__=~"x|y"}`, time.UnixMilli(at))
		require.NoError(t, err)
		require.Len(t, visible, want, at)
	}
}

func TestLastScrapeIsHandedOverUntilTheClusterHasOne(t *testing.T) {
	i := islandAfterTakeover(t)
	s := i.store.Load()
	last := s.lastScrapes[target{"job", 1}]
	require.True(t, i.lacksScrape(last.slot))
	samples, err := s.readScrapes(t.Context(), map[writers.ID]entry.ScrapeSlot{last.writer: last.slot})
	require.NoError(t, err)
	require.Len(t, samples[last.writer], 2)
	scrapeTarget(t, i.opts.Appendable, 31_004, "y")
	require.False(t, i.lacksScrape(last.slot))
}

// The target's record must learn of these series, or the cluster's first scrape cannot end them.
func TestHandOverIncludesTrackedTimestamps(t *testing.T) {
	i := activeIsland(t, 1<<30)
	markScraped(i)
	slot := entry.ScrapeSlot{Target: 1, Job: "job", By: 1, Every: 15_000, TrackTimestamps: true}
	app := i.AppenderV2(appender.WithParams(t.Context(), appender.Params{Claim: entry.WriteOptions{Slot: slot}}))
	for name, at := range map[string]int64{"exposed": 10_000, "up": 30_000} {
		_, err := app.Append(0, labels.FromStrings("__name__", name), 0, at, 1, nil, nil, storage.AOptions{MetricFamilyName: name + "\xff"})
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
	s := i.store.Load()
	last := s.lastScrapes[target{"job", 1}]
	samples, err := s.readScrapes(t.Context(), map[writers.ID]entry.ScrapeSlot{last.writer: last.slot})
	require.NoError(t, err)
	require.Len(t, samples[last.writer], 2)
}

// A slow scrape finishes after a later one of another job, which has the same series up.
func TestScrapeWithRejectedReportHasAWriter(t *testing.T) {
	i := activeIsland(t, 1<<30)
	markScraped(i)
	scrapeTarget(t, i, 16_000, "x")
	slot := entry.ScrapeSlot{Target: 1, Job: "slow", By: 1, Every: 60_000}
	app := i.localScrape(appender.WithParams(t.Context(), appender.Params{Claim: entry.WriteOptions{Slot: slot}}))
	y := labels.FromStrings("__name__", "y")
	_, err := app.Append(0, y, 0, 15_000, 1, nil, nil, storage.AOptions{})
	require.NoError(t, err)
	_, err = app.Append(0, labels.FromStrings("__name__", "up"), 0, 15_000, 1, nil, nil, storage.AOptions{MetricFamilyName: "up\xff"})
	require.ErrorIs(t, err, storage.ErrOutOfOrderSample)
	require.NoError(t, app.Commit())
	s := i.store.Load()
	require.Contains(t, s.lastScrapes, targetOf(slot))
	require.Equal(t, s.lastScrapes[targetOf(slot)].writer, s.db.Writers.Current(y))
}

// markScraped makes the next scrapeTarget write directly to the local store.
func markScraped(i *Island) {
	i.active.Load().live.advance(scrapedSeries{entry.ScrapeSlot{Job: "job", Target: 1, At: 1}, slices.Values([]labels.Labels{})})
}

// scrapeTarget commits a successful scrape of a target whose intervals of 15 s start at 1 s.
func scrapeTarget(t *testing.T, to storage.AppendableV2, at int64, names ...string) {
	t.Helper()
	scrapeTargetAs(t.Context(), t, 1, to, at, names...)
}

func scrapeTargetAs(ctx context.Context, t *testing.T, process uint64, to storage.AppendableV2, at int64, names ...string) {
	t.Helper()
	const every = 15_000
	slot := entry.ScrapeSlot{Target: 1, Job: "job", By: process, Every: every, Late: (at - 1000) % every}
	params := appender.ParamsOf(ctx)
	params.Claim.Slot = slot
	app := to.AppenderV2(appender.WithParams(ctx, params))
	for _, name := range append(names, "up") {
		var o storage.AOptions
		if name == "up" {
			o.MetricFamilyName = "up\xff"
		}
		_, err := app.Append(0, labels.FromStrings("__name__", name), 0, at, 1, nil, nil, o)
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
}

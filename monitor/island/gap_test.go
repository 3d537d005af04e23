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
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

// leaderWithGap returns a leader whose rules read an outage from former.
func leaderWithGap(former *Island, o outage) *Island {
	i := &Island{logger: slog.New(slog.DiscardHandler), failures: prometheus.NewCounter(prometheus.CounterOpts{Name: "failures"})}
	i.askPeer = func(ctx context.Context, _, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
		if former == nil {
			return nil, context.DeadlineExceeded
		}
		w := httptest.NewRecorder()
		former.serveRead(w, httptest.NewRequestWithContext(ctx, method, uri, body))
		return w.Result(), nil
	}
	i.gap.Store(&gap{outage: o, cache: &gapCache{}, islands: []peer{{"former", nodeStatus{Newest: o.To}}}})
	return i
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

func ruleQuerier(t *testing.T, i *Island, source storage.Queryable) storage.Querier {
	q, err := i.RuleSource(source).Querier(0, 1<<50)
	require.NoError(t, err)
	return q
}

// Before the merge, rules see each scrape of the outage once, and no other samples of the island.
func TestRulesSeeTheOutage(t *testing.T) {
	const begin = int64(1_700_000_000_000)
	former, local, state := &Island{}, openTestStore(t), openTestStore(t)
	former.store.Store(local)
	write(t, local, "isolated", begin-60_000)
	write(t, local, "both", begin+3, begin+15_000, begin+30_000, begin+45_004)
	write(t, state, "both", begin, begin+45_000, begin+60_000)
	write(t, local, "new", begin+30_000)
	write(t, state, "old", begin)
	leader := leaderWithGap(former, outage{time.UnixMilli(begin), time.UnixMilli(begin + 45_000)})
	got, err := selectAll(t, ruleQuerier(t, leader, state.db), begin-60_000)
	require.NoError(t, err)
	both := []int64{begin, begin + 15_000, begin + 30_000, begin + 45_000, begin + 60_000}
	want := map[string][]int64{"both": both, "new": {begin + 30_000}, "old": {begin}}
	require.Equal(t, want, got)
	got, err = selectAll(t, ruleQuerier(t, leader, state.db), begin+1)
	require.NoError(t, err)
	require.Equal(t, both[1:], got["both"], "Seek must skip a duplicate too")

	leader.askPeer = leaderWithGap(nil, outage{}).askPeer
	got, err = selectAll(t, ruleQuerier(t, leader, state.db), begin-60_000)
	require.NoError(t, err)
	require.Equal(t, want, got, "a rule fetches its series only once")
}

// Like the merge, rules take a scrape that is less than half an interval late as a duplicate.
func TestRulesSkipLateDuplicates(t *testing.T) {
	former, state := &Island{}, storeWithScrapes(t, 43_000, 1)
	former.store.Store(storeWithScrapes(t, 10_000, 1, 1, 1, 1))
	leader := leaderWithGap(former, outage{time.UnixMilli(0), time.UnixMilli(50_000)})
	got, err := selectAll(t, ruleQuerier(t, leader, state.db), 0)
	require.NoError(t, err)
	require.Equal(t, []int64{10_000, 20_000, 30_000, 43_000}, got["x"])
}

// The merge completes between the opening of a querier and its Select.
func TestRulesSeeTheMerge(t *testing.T) {
	now := time.Now()
	current, merged := openTestStore(t), openTestStore(t)
	write(t, merged, "x", now.UnixMilli())
	leader := leaderWithGap(&Island{}, outage{now, now})
	q := ruleQuerier(t, leader, storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) { return current.db.Querier(mint, maxt) }))
	current = merged
	got, err := selectAll(t, q, 0)
	require.NoError(t, err)
	require.Equal(t, map[string][]int64{"x": {now.UnixMilli()}}, got)
	require.Zero(t, testutil.ToFloat64(leader.failures))
}

// A former island that does not respond fails rules only shortly after the outage.
func TestUnreadableGap(t *testing.T) {
	now, state := time.Now(), openTestStore(t)
	write(t, state, "x", now.UnixMilli())
	_, err := selectAll(t, ruleQuerier(t, leaderWithGap(nil, outage{now, now}), state.db), 0)
	require.ErrorIs(t, err, context.DeadlineExceeded)

	leader := leaderWithGap(nil, outage{now.Add(-time.Hour), now.Add(-recoveryTimeout)})
	for range 2 {
		got, err := selectAll(t, ruleQuerier(t, leader, state.db), 0)
		require.NoError(t, err)
		require.Len(t, got, 1)
	}
	require.EqualValues(t, 1, testutil.ToFloat64(leader.failures), "later rules must not wait for the node again")
}

// A counter is reset during the outage. The replicated samples around it look like one increase.
func TestHistogramResetInGap(t *testing.T) {
	const begin = int64(1_700_000_000_000)
	former, local, state := &Island{}, openTestStore(t), openTestStore(t)
	former.store.Store(local)
	for n, x := range []struct {
		to    *store
		count uint64
	}{{state, 1}, {local, 9}, {state, 2}} {
		app := x.to.db.disk.Load().Appender(t.Context())
		h := &histogram.Histogram{Count: x.count, ZeroCount: x.count}
		_, err := app.AppendHistogram(0, labels.FromStrings("__name__", "h"), begin+int64(n)*15_000, h, nil)
		require.NoError(t, errors.Join(err, app.Commit()))
	}
	leader := leaderWithGap(former, outage{time.UnixMilli(begin), time.UnixMilli(begin + 30_000)})
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 100, Timeout: time.Minute})
	resets, err := rules.EngineQueryFunc(engine, leader.RuleSource(state.db))(t.Context(), "resets(h[1m])", time.UnixMilli(begin+30_000))
	require.NoError(t, err)
	require.Len(t, resets, 1)
	require.EqualValues(t, 1, resets[0].F)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/querypb"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/test/testkit/fakeheap"
)

// queryInstance is an instance with the planner, a result cache and a client of the Query API.
type queryInstance struct {
	*instance
	*query.Engine
	client   querypb.QueryClient
	now      time.Time
	external atomic.Value // labels.Labels
	method   atomic.Value // query.Method of the latest range query
}

// heldChanges reports untracked samples for the stored series "held", which has no other labels.
type heldChanges struct{ *storage.Journal }

func (heldChanges) Untracked(_ context.Context, _ *promstorage.SelectHints, ms []*labels.Matcher) bool {
	held := labels.FromStrings("__name__", "held")
	return !slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !m.Matches(held.Get(m.Name)) })
}

type observedQuery struct {
	promql.Query
	method *atomic.Value
}

func (q observedQuery) Close() {
	q.method.Store(query.MethodOf(q.Query))
	q.Query.Close()
}

func (i *queryInstance) NewRangeQuery(
	ctx context.Context, data promstorage.Queryable, o promql.QueryOpts, text string, start, end time.Time, step time.Duration,
) (promql.Query, error) {
	q, err := i.Engine.NewRangeQuery(ctx, data, o, text, start, end, step)
	return observedQuery{q, &i.method}, err
}

func newQueryInstance(t *testing.T, changes ...func(*api.Config)) *queryInstance {
	i := &queryInstance{now: time.Now().Truncate(time.Second)}
	i.external.Store(labels.FromStrings("dc", "x"))
	i.instance = newInstance(t, func(c *api.Config) {
		for _, change := range changes {
			change(c)
		}
		cache := query.NewCache(query.CacheOptions{Source: heldChanges{c.FSM.Storage().Changes()}, MaxBytes: 1 << 20})
		o := engineOptions(c.Parser)
		o.MaxSamples, o.Timeout = 1e6, time.Minute
		i.Engine, c.Engine = query.New(o, query.Options{Budget: c.Budget, Cache: cache}), i
		c.PrometheusConfig = func() config.Config {
			return config.Config{GlobalConfig: config.GlobalConfig{ExternalLabels: i.external.Load().(labels.Labels)}}
		}
	})
	conn, _ := i.dial(t, false)
	i.client = querypb.NewQueryClient(conn)
	return i
}

type queryResult struct {
	series   []prompb.TimeSeries
	warnings []string
	batches  int
	samples  int64
	err      error
}

func receiveResult(in grpc.ServerStreamingClient[querypb.QueryResponse], err error) (r queryResult) {
	for err == nil {
		var m *querypb.QueryResponse
		m, err = in.Recv()
		encoded := m.GetBatch().GetSeries()
		switch {
		case m.GetBatch() != nil:
			r.batches++
		case m.GetSeries() != nil:
			encoded = [][]byte{m.GetSeries()}
		case m.GetWarning() != "":
			r.warnings = append(r.warnings, m.GetWarning())
		}
		r.samples += m.GetStats().GetSamplesTotal()
		for _, b := range encoded {
			var s prompb.TimeSeries
			err = errors.Join(err, s.Unmarshal(b))
			r.series = append(r.series, s)
		}
	}
	if !errors.Is(err, io.EOF) {
		r.err = err
	}
	return r
}

// rows returns the labels and the last value of each series.
func (r queryResult) rows(t *testing.T) (rows []string) {
	t.Helper()
	require.NoError(t, r.err)
	for _, s := range r.series {
		rows = append(rows, fmt.Sprintf("%s %g", s.ToLabels(&labels.ScratchBuilder{}, nil), s.Samples[len(s.Samples)-1].Value))
	}
	return rows
}

func (i *queryInstance) instant(ctx context.Context, query string, replicaLabels ...string) queryResult {
	return receiveResult(i.client.Query(ctx, &querypb.QueryRequest{
		Query: query, TimeSeconds: i.now.Unix(), EnableDedup: true, ReplicaLabels: replicaLabels,
	}))
}

func (i *queryInstance) lastMinute(ctx context.Context, query string, replicaLabels ...string) queryResult {
	return receiveResult(i.client.QueryRange(ctx, &querypb.QueryRangeRequest{
		Query: query, StartTimeSeconds: i.now.Unix() - 60, EndTimeSeconds: i.now.Unix(), IntervalSeconds: 10,
		EnableDedup: true, ReplicaLabels: replicaLabels, ResponseBatchSize: 2,
	}))
}

func TestQueryAPIShowsExternalLabelsToTheEngine(t *testing.T) {
	i, ctx := newQueryInstance(t), t.Context()
	i.store(t, floats(i.now, 1, "__name__", "m"), floats(i.now, 2, "__name__", "m", "a", "1"), floats(i.now, 4, "__name__", "m", "dc", "own", "e", "1"))
	for query, want := range map[string][]string{
		`m`:                        {`{__name__="m", a="1", dc="x"} 2`, `{__name__="m", dc="x"} 1`, `{__name__="m", dc="x", e="1"} 4`},
		`sum by (dc) (m)`:          {`{dc="x"} 7`},
		`sum(m{dc="x"})`:           {`{} 7`},
		`sum({dc=~"x|y"})`:         {`{} 7`},
		`sum({dc="x", a=""})`:      {`{} 5`},
		`m{dc="own"} or m{dc=""}`:  nil,
		`absent(m{dc="y"})`:        {`{dc="y"} 1`},
		`m{a="1"}*on(dc) m{e="1"}`: {`{dc="x"} 8`},
		`scalar(sum(m))`:           {`{} 7`},
		`0`:                        {`{} 0`},
	} {
		require.Equal(t, want, i.instant(ctx, query).rows(t), query)
		require.Equal(t, want, i.lastMinute(ctx, query).rows(t), query)
	}
	require.Zero(t, i.instant(ctx, "m").batches, "the client has not asked for batches")
	require.Equal(t, 1, i.lastMinute(ctx, "m").batches)
	require.EqualValues(t, 3, i.instant(ctx, "m").samples)
	require.Len(t, i.instant(ctx, "quantile(2, m)").warnings, 1)

	for lookback, want := range map[int64]int{0: 3, 30: 0} {
		r := receiveResult(i.client.Query(ctx, &querypb.QueryRequest{Query: "m", TimeSeconds: i.now.Unix() + 60, LookbackDeltaSeconds: lookback}))
		require.Len(t, r.rows(t), want)
	}
	i.now = time.Unix(i.write(t, "gauge", 1, 2), 0)
	r := i.instant(ctx, "rate(gauge[1m])")
	require.Len(t, r.rows(t), 1)
	require.Empty(t, r.warnings, "an info must not become a warning")
}

// A plain aggregation gets the external labels only in its result. A unary plus prevents that.
func TestQueryAPIPostponesLabelsWithoutChangingResults(t *testing.T) {
	i := newQueryInstance(t)
	i.external.Store(labels.FromStrings("dc", "x", "le", "+Inf", "replica", "a"))
	for n, own := range [][]string{nil, {"a", "1"}, {"a", "1", "dc", "own"}, {"z", "1", "replica", "a"}, {"z", "1", "replica", "b"}, {"a", "2", "le", "1"}} {
		i.store(t, floats(i.now, float64(n), append(own, "__name__", "m")...))
	}
	for _, operand := range []string{"m", "max_over_time(m[1m])", "absent_over_time(none[1m])", "vector(1)", "histogram_quantile(1, m)"} {
		for _, grouping := range []string{"", "by (dc)", "by (a, le, replica)", "without (a)", "without (dc, z)"} {
			for _, format := range []string{"sum %s (%s)", "count %s (%s)", "quantile %s (1, %s)", `count_values %s ("dc", %s)`} {
				query := fmt.Sprintf(format, grouping, operand)
				want, got := i.instant(t.Context(), "+"+query, "replica"), i.instant(t.Context(), query, "replica")
				require.ElementsMatch(t, want.rows(t), got.rows(t), query)
				require.Len(t, got.warnings, len(want.warnings), query)
			}
		}
	}
}

func TestQueryAPIMergesEqualSeries(t *testing.T) {
	i, ctx := newQueryInstance(t), t.Context()
	// The replicas scrape at different moments and have their own counts. Replica a ends halfway.
	for n := range 20 {
		at := i.now.Add(time.Duration(n-20) * 10 * time.Second)
		if n < 10 {
			i.store(t, floats(at, float64(n), "__name__", "c_total", "replica", "a"))
		}
		i.store(t, floats(at.Add(time.Second), float64(n+2), "__name__", "c_total", "replica", "b"))
	}
	i.store(t, floats(i.now, math.Float64frombits(value.StaleNaN), "__name__", "c_total", "replica", "c"))
	for qry, want := range map[string]string{"count_over_time(c_total[5m])": "20", "resets(c_total[5m])": "0", "c_total offset 1s + 0": "21"} {
		for _, r := range []queryResult{i.instant(ctx, qry, "replica"), i.lastMinute(ctx, qry, "replica"), i.lastMinute(ctx, qry, "replica")} {
			require.Equal(t, []string{`{dc="x"} ` + want}, r.rows(t), qry)
			require.Empty(t, r.warnings)
		}
		require.NotEqual(t, query.Cached, i.method.Load())
	}
	r := receiveResult(i.client.Query(ctx, &querypb.QueryRequest{Query: "c_total", TimeSeconds: i.now.Unix(), ReplicaLabels: []string{"replica"}}))
	require.Len(t, r.rows(t), 2, "deduplication is off")

	i.store(t, floats(i.now.Add(-time.Second), 1, "__name__", "m", "dc", "x"), floats(i.now, 2, "__name__", "m"))
	r = i.instant(ctx, "sum_over_time(m[1m])")
	require.Equal(t, []string{`{dc="x"} 3`}, r.rows(t))
	require.Empty(t, r.warnings)
	i.store(t, floats(i.now, 2, "__name__", "m", "dc", "own"))
	r = i.instant(ctx, "count(m)")
	require.Equal(t, []string{`{} 1`}, r.rows(t))
	require.Contains(t, fmt.Sprint(r.warnings), `external label "dc" overrides`)
}

func TestQueryAPIStreamsAndCaches(t *testing.T) {
	i := newQueryInstance(t)
	i.store(t, floats(i.now, 1, "__name__", "m", "r", "a"), floats(i.now, 1, "__name__", "held"))
	const qry = "sum(m)by(dc,r)"
	check := func(want string, replicaLabels ...string) {
		t.Helper()
		for _, method := range []query.Method{query.Streamed, query.Cached} {
			require.Equal(t, []string{want}, i.lastMinute(t.Context(), qry, replicaLabels...).rows(t))
			require.Equal(t, method, i.method.Load())
		}
	}
	check(`{dc="x", r="a"} 1`)
	check(`{dc="x"} 1`, "r")
	direct := i.get(fmt.Sprintf("/api/v1/query_range?query=%s&start=%d&end=%d&step=10", qry, i.now.Unix()-60, i.now.Unix()))
	require.Contains(t, direct.text, `"metric":{"r":"a"}`)
	i.external.Store(labels.FromStrings("dc", "y"))
	check(`{dc="y", r="a"} 1`)
	i.store(t, floats(i.now, 2, "__name__", "m", "n", "2", "r", "a"))
	require.Equal(t, []string{`{dc="y", r="a"} 3`}, i.lastMinute(t.Context(), qry).rows(t))

	for range 2 {
		require.Len(t, i.lastMinute(t.Context(), `held{dc="y"}`).rows(t), 1)
		require.Equal(t, query.Streamed, i.method.Load())
	}
}

func TestQueryAPIReturnsCustomBuckets(t *testing.T) {
	i := newQueryInstance(t)
	h := &histogram.FloatHistogram{
		Schema: histogram.CustomBucketsSchema, Count: 3, Sum: 4, CustomValues: []float64{1, 2.5},
		PositiveSpans: []histogram.Span{{Length: 2}}, PositiveBuckets: []float64{1, 2},
	}
	i.store(t, prompb.TimeSeries{Labels: promLabels("__name__", "h"), Histograms: []prompb.Histogram{prompb.FromFloatHistogram(i.now.UnixMilli(), h)}})
	for _, r := range []queryResult{i.instant(t.Context(), "sum(h)"), i.lastMinute(t.Context(), "sum(h)")} {
		require.NoError(t, r.err)
		got := r.series[0].Histograms[0]
		require.True(t, got.IsFloatHistogram(), "Thanos panics otherwise")
		require.True(t, h.Equals(got.ToFloatHistogram()), got)
		require.Equal(t, i.now.UnixMilli(), got.Timestamp)
	}
}

func TestQueryAPIRejectsRequests(t *testing.T) {
	i, ctx := newQueryInstance(t), t.Context()
	for r, want := range map[*querypb.QueryRequest]codes.Code{
		{}:                                       codes.InvalidArgument,
		{Query: "m[1m]"}:                         codes.InvalidArgument,
		{Query: `"text"`}:                        codes.InvalidArgument,
		{Query: "m", TimeSeconds: math.MinInt64}: codes.InvalidArgument,
		{Query: "m", TimeoutSeconds: math.MaxInt64}: codes.InvalidArgument,
		{Query: "m", LookbackDeltaSeconds: -1}:      codes.InvalidArgument,
		{Query: "m", StoreMatchers: [][]byte{{}}}:   codes.Unimplemented,
		{Query: "m", ShardInfo: []byte{16, 2}}:      codes.Unimplemented,
		{Query: "topk(NaN, vector(1))"}:             codes.Aborted,
	} {
		require.Equal(t, want, status.Code(receiveResult(i.client.Query(ctx, r)).err), r)
	}
	for times, want := range map[[3]int64]codes.Code{
		{0, 43_200, 1}:                    codes.OK, // A subquery over 30 days has as many steps.
		{0, 600_000, 1}:                   codes.InvalidArgument,
		{0, 1, 0}:                         codes.InvalidArgument,
		{1, 0, 1}:                         codes.InvalidArgument,
		{0, 1, math.MaxInt64}:             codes.InvalidArgument,
		{math.MinInt64, math.MaxInt64, 1}: codes.InvalidArgument,
	} {
		r := &querypb.QueryRangeRequest{Query: "m", StartTimeSeconds: times[0], EndTimeSeconds: times[1], IntervalSeconds: times[2]}
		require.Equal(t, want, status.Code(receiveResult(i.client.QueryRange(ctx, r)).err), r)
	}
	require.Equal(t, codes.InvalidArgument, status.Code(i.instant(ctx, "m", make([]string, 65)...).err))
	require.Equal(t, codes.FailedPrecondition, status.Code(i.instant(ctx, "m", "dc").err))
	for _, external := range []labels.Labels{labels.EmptyLabels(), labels.FromStrings("dc", "")} {
		i.external.Store(external)
		require.Equal(t, codes.FailedPrecondition, status.Code(i.instant(ctx, "m").err))
	}
}

func TestQueryAPIConsistency(t *testing.T) {
	i := newQueryInstance(t)
	code := func(header ...string) codes.Code {
		return status.Code(i.instant(metadata.AppendToOutgoingContext(t.Context(), header...), "m").err)
	}
	require.Equal(t, codes.OK, code())
	require.Equal(t, codes.InvalidArgument, code("X-Deucalion-Consistency", "unknown"))
	require.Equal(t, codes.Unavailable, code("X-Deucalion-Min-Index", "1000"))
	i.Set(state{Staleness: time.Hour, ReadIndexErr: cluster.ErrNoLeader})
	require.Equal(t, codes.Unavailable, code())
	require.Equal(t, codes.OK, code("X-Deucalion-Consistency", "local"))
	i.Set(state{ReadyErr: cluster.ErrStopped})
	require.Equal(t, codes.Unavailable, code())
}

func TestQueryAPIChargesExternalLabels(t *testing.T) {
	i := newQueryInstance(t, func(c *api.Config) { c.Budget = newBudget(t, prometheus.NewRegistry(), 6<<20) })
	for n := range 20 {
		i.store(t, floats(i.now, 1, "__name__", "m", "n", fmt.Sprint(n)))
	}
	require.Equal(t, []string{"{} 20"}, i.instant(t.Context(), "sum(m * 1)").rows(t))
	i.external.Store(labels.FromStrings("dc", fmt.Sprintf("%400000d", 1)))
	require.Equal(t, codes.ResourceExhausted, status.Code(i.instant(t.Context(), "sum(m * 1)").err))
	require.Equal(t, []string{"{} 20"}, i.instant(t.Context(), "sum(m)").rows(t), "a plain aggregation must not copy labels")
}

// faultySource warns, fails or panics, depending on the selected metric name.
type faultySource struct {
	promstorage.SampleAndChunkQueryable
}

type warningSet struct{ promstorage.SeriesSet }

func (warningSet) Warnings() annotations.Annotations {
	return annotations.New().Add(errors.New("island mode"))
}

func (faultySource) Querier(_, _ int64) (promstorage.Querier, error) {
	return &promstorage.MockQuerier{SelectMockFunction: func(_ bool, _ *promstorage.SelectHints, ms ...*labels.Matcher) promstorage.SeriesSet {
		switch ms[0].Value {
		case "warns":
			return warningSet{promstorage.EmptySeriesSet()}
		case "fails":
			return promstorage.ErrSeriesSet(readbudget.AbortIncomplete(context.Background(), errors.New("bucket is down"), true))
		}
		panic("storage")
	}}, nil
}

func TestQueryAPIReportsFaults(t *testing.T) {
	var running atomic.Int64
	budget := readbudget.New(readbudget.Options{
		MaxWait: time.Minute, Logger: slog.New(slog.DiscardHandler), Memory: memory.NewWithHeap(fakeheap.Empty(math.MaxInt64)),
		Track: func(_ context.Context, text string) (func(), error) {
			if text == "quarantined" {
				return nil, errors.New(text)
			}
			running.Add(1)
			return func() { running.Add(-1) }, nil
		},
	})
	defer budget.Close()
	i := newQueryInstance(t, func(c *api.Config) { c.Source, c.Budget = faultySource{}, budget })
	for query, want := range map[string]codes.Code{"sum(fails)": codes.Unavailable, "panics": codes.Internal, "quarantined": codes.ResourceExhausted} {
		require.Equal(t, want, status.Code(i.instant(t.Context(), query).err), query)
		require.Equal(t, want, status.Code(i.lastMinute(t.Context(), query).err), query)
	}
	for range 2 {
		require.Equal(t, []string{"island mode"}, i.lastMinute(t.Context(), "sum(warns)").warnings)
	}
	require.Zero(t, running.Load())
}

// A client that stops reading must not keep its query's memory beyond the timeout.
func TestQueryAPIDisconnectsStalledClients(t *testing.T) {
	i := newQueryInstance(t)
	for n := range 20 {
		i.store(t, floats(i.now, 1, "__name__", "m", "n", fmt.Sprint(n)))
	}
	_, server := i.dial(t, false)
	conn, err := grpc.NewClient(server.Listener.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(1<<16))
	require.NoError(t, err)
	defer conn.Close()
	in, err := querypb.NewQueryClient(conn).QueryRange(t.Context(), &querypb.QueryRangeRequest{
		Query: "m", StartTimeSeconds: i.now.Unix(), EndTimeSeconds: i.now.Unix() + 3000, IntervalSeconds: 1, LookbackDeltaSeconds: 3000, TimeoutSeconds: 1,
	})
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		return strings.Contains(i.get("/metrics").text, `prometheus_http_requests_total{code="200",handler="/thanos.Query"} 1`)
	}, 25*time.Second, 50*time.Millisecond)
	require.Error(t, receiveResult(in, nil).err, "a truncated result must not look complete")
}

func TestInfoAnnouncesTheQueryAPI(t *testing.T) {
	conn, _ := newInstance(t, func(c *api.Config) { c.Oldest = func() int64 { return 7 } }).dial(t, false)
	info, err := storepb.NewInfoClient(conn).Info(t.Context(), &storepb.InfoRequest{})
	require.NoError(t, err)
	require.NotNil(t, info.GetQuery())
	require.EqualValues(t, 7, info.GetStore().GetMinTime(), "local mode skips a cluster by this time")
	require.Equal(t, int64(math.MinInt64), info.GetStore().GetTsdbInfos()[0].GetMinTime())
}

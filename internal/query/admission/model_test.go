// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const minutesPerDay = 1440

var endOfDay = time.Unix(minutesPerDay*60, 0)

// testData holds one day of series by metric name. onClose is called after each evaluation.
type testData struct {
	storage.SampleAndChunkQueryable
	series  map[string][]storage.Series
	onClose func()
}

func newTestData(t *testing.T) *testData {
	d := &testData{series: map[string][]storage.Series{}, onClose: func() {}}
	add := func(name string, pod int, c chunkenc.Chunk, more ...string) {
		ls := labels.FromStrings(append(more, "__name__", name, "ns", fmt.Sprint(pod%5), "pod", fmt.Sprintf("pod-%04d", pod))...)
		d.series[name] = append(d.series[name], &storage.SeriesEntry{Lset: ls, SampleIteratorFn: c.Iterator})
	}
	floats := func(from, to, every int) chunkenc.Chunk {
		c := chunkenc.NewXORChunk()
		a, err := c.Appender()
		require.NoError(t, err)
		for m := from; m < to; m += every {
			a.Append(0, int64(m)*60_000, float64(m-from+1))
		}
		return c
	}
	native := chunkenc.NewFloatHistogramChunk()
	a, err := native.Appender()
	require.NoError(t, err)
	for m := range minutesPerDay {
		h := &histogram.FloatHistogram{Count: float64(40 * (m + 1)), PositiveSpans: []histogram.Span{{Length: 40}}}
		for range 40 {
			h.PositiveBuckets = append(h.PositiveBuckets, float64(m+1))
		}
		_, _, a, err = a.AppendFloatHistogram(nil, 0, int64(m)*60_000, h, true)
		require.NoError(t, err)
	}
	for pod := range 1920 { // Each pod lives for an hour.
		hour := floats(pod/80*60, pod/80*60+60, 1)
		add("churn_total", pod, hour)
		add("pod_info", pod, hour, "node", fmt.Sprint(pod%7))
	}
	dense, sparse := floats(0, minutesPerDay, 1), floats(0, minutesPerDay, 30)
	for pod := range 100 {
		add("dense_total", pod, dense)
		add("classic_bucket", pod/4, dense, "le", []string{"1", "2", "5", "+Inf"}[pod%4])
	}
	for pod := range 500 {
		add("sparse", pod, sparse)
	}
	for pod := range 5 {
		add("native", pod, native)
	}
	return d
}

func (d *testData) Querier(int64, int64) (storage.Querier, error) {
	return testQuerier{storage.NoopQuerier(), d}, nil
}

type testQuerier struct {
	storage.Querier
	data *testData
}

func (q testQuerier) Select(_ context.Context, _ bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return &testSet{series: q.data.series[ms[len(ms)-1].Value]}
}

func (q testQuerier) Close() error {
	q.data.onClose()
	return nil
}

type testSet struct {
	series []storage.Series
	next   int
}

func (s *testSet) Next() bool                      { s.next++; return s.next <= len(s.series) }
func (s *testSet) At() storage.Series              { return s.series[s.next-1] }
func (*testSet) Err() error                        { return nil }
func (*testSet) Warnings() annotations.Annotations { return nil }

func engineOptions() promql.EngineOpts {
	return promql.EngineOpts{MaxSamples: 50e6, Timeout: time.Minute, EnableAtModifier: true, Parser: parser.NewParser(parser.Options{})}
}

// runQuery evaluates a query over the whole day, or at its end if the query ends with a subquery.
// Per-step statistics keep it from being split or batched.
func runQuery(ctx context.Context, t *testing.T, e promql.QueryEngine, data storage.Queryable, text string, perStepStats bool) *promql.Result {
	opts := promql.NewPrometheusQueryOpts(perStepStats, 0, nil)
	q, err := e.NewRangeQuery(ctx, data, opts, text, time.Unix(0, 0), endOfDay, time.Minute)
	if strings.Contains(text, ":") && strings.HasSuffix(strings.TrimSuffix(text, ")"), "]") {
		q, err = e.NewInstantQuery(ctx, data, opts, text, endOfDay)
	}
	require.NoError(t, err)
	return q.Exec(ctx)
}

func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The engine's pools keep its intermediate results alive for one garbage collection. So the live
// heap at the end of a query is its peak, less the scratch space of the operators.
func TestChargeFollowsHeap(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	data := newTestData(t)
	b, _ := newBudgetOf(t, 32*mib)
	engine := b.NewEngine(engineOptions(), 4)
	for _, text := range []string{
		`sum by (ns) (rate(dense_total[5m]))`,
		`sum by (ns) (rate(churn_total[5m]))`,
		`sum by (pod) (rate(churn_total[5m]))`,
		`sum by (node) (rate(churn_total[5m]) * on (pod) group_left (node) pod_info)`,
		`topk(5, rate(churn_total[5m]))`,
		`histogram_quantile(0.9, sum by (le, pod) (rate(classic_bucket[5m])))`,
		`histogram_quantile(0.9, sum(rate(native[5m])))`,
		`sum(sparse > 0)`,
		`churn_total`,
		`dense_total[30d:1m]`,
	} {
		runtime.GC()
		before := liveHeap()
		var held, charged int64
		data.onClose = func() { held, charged = liveHeap()-before, b.reserved.Load() }
		require.NoError(t, runQuery(t.Context(), t, engine, b.Charge(data, Footprint{}), text, true).Err, text)
		t.Logf("held %5d KiB, charged %5d KiB: %s", held>>10, charged>>10, text)
		require.Greater(t, charged, held*3/4, text)
		require.Less(t, charged, 2*held+4*mib, text)
	}
}

// Queries that do not fit when all steps are evaluated at once still return Prometheus's result.
func TestLargeQueriesRunInBatches(t *testing.T) {
	data := newTestData(t)
	b, _ := newBudgetOf(t, 4*mib)
	b.opts.Memory.Track(memory.Series, func() int64 { return 2 * mib })
	engine := b.NewEngine(engineOptions(), 4)
	for _, text := range []string{
		`sum by (ns) (rate(dense_total[5m]))`,
		`dense_total > 1430`,
		`histogram_quantile(0.9, sum(rate(native[5m])))`,
		`max(max_over_time(dense_total[10m:1m]) and dense_total)`,
	} {
		want := runQuery(t.Context(), t, promql.NewEngine(engineOptions()), data, text, false)
		ctx, r := b.Begin(t.Context(), "query", text)
		got := runQuery(ctx, t, engine, b.Charge(data, Footprint{}), text, false)
		r.End()
		require.NoError(t, got.Err, text)
		require.Equal(t, want.Value.String(), got.Value.String(), text)
		require.ErrorContains(t, runQuery(t.Context(), t, engine, b.Charge(data, Footprint{}), text, true).Err, "needs at least", text)
	}
	require.ErrorContains(t, runQuery(t.Context(), t, engine, b.Charge(data, Footprint{}), `dense_total`, false).Err, "needs at least")
}

// The steps of a subquery take memory even if it selects little or nothing.
func TestLongSubqueriesAreRejectedBeforeTheyAllocate(t *testing.T) {
	data := newTestData(t)
	b, _ := newBudgetOf(t, 100*mib)
	engine := b.NewEngine(engineOptions(), 4)
	for _, text := range []string{
		`avg_over_time((sum(missing) > bool 0 or vector(0))[60d:1s])`,
		`avg_over_time(vector(1)[60d:1s])`,
		`avg_over_time(missing[200y:1ms])`,
		`avg_over_time(avg_over_time(vector(time())[60d:1s])[1h:1m])`,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		require.ErrorContains(t, runQuery(t.Context(), t, engine, b.Charge(data, Footprint{}), text, false).Err, "needs at least", text)
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(mib), text)
	}
}

// The prediction cannot be canceled, so its time must not double with each level of nesting.
func TestDeeplyNestedRangeFunctions(t *testing.T) {
	b, _ := newBudget(t)
	text := strings.Repeat("quantile_over_time(scalar(", 64) + "missing" + strings.Repeat("), missing[1m])", 64)
	require.NoError(t, runQuery(t.Context(), t, b.NewEngine(engineOptions(), 4), b.Charge(&testData{onClose: func() {}}, Footprint{}), text, false).Err)
}

// The response of a filter is usually far smaller than predicted, so the query must not insist on
// memory for it that ingestion has taken since.
func TestPredictedResponseIsOptional(t *testing.T) {
	data := newTestData(t)
	b, _ := newBudgetOf(t, 8*mib)
	var series atomic.Int64
	b.opts.Memory.Track(memory.Series, func() int64 { return series.Add(8) })
	ctx, r := b.Begin(t.Context(), "query", "")
	defer r.End()
	require.NoError(t, runQuery(ctx, t, b.NewEngine(engineOptions(), 4), b.Charge(data, Footprint{}), `dense_total > 1439`, false).Err)
}

// skippingQuerier answers the selector "skipped" without asking the underlying querier.
type skippingQuerier struct{ storage.Querier }

func (q skippingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	if ms[0].Value == "skipped" {
		return storage.EmptySeriesSet()
	}
	return q.Querier.Select(ctx, sorted, h, ms...)
}

func TestSelectorThatBypassesBudget(t *testing.T) {
	b, _ := newBudget(t)
	charged := b.Charge(newTestData(t), Footprint{})
	data := storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := charged.Querier(mint, maxt)
		return skippingQuerier{q}, err
	})
	m, err := runQuery(t.Context(), t, b.NewEngine(engineOptions(), 4), data, `skipped or native`, false).Matrix()
	require.NoError(t, err)
	require.Len(t, m, 5)
}

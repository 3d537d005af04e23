// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/readbudget"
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
		d.series[name] = append(d.series[name], sharedSeries{&storage.SeriesEntry{Lset: ls, SampleIteratorFn: c.Iterator}})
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
	return promql.EngineOpts{MaxSamples: 50e6, Timeout: time.Minute, EnableAtModifier: true, EnablePerStepStats: true, Parser: parser.NewParser(parser.Options{})}
}

// runQuery evaluates a query over the whole day, or at its end if the query ends with a subquery.
func runQuery(ctx context.Context, t *testing.T, e promql.QueryEngine, data storage.Queryable, text string, perStepStats bool) *promql.Result {
	opts := promql.NewPrometheusQueryOpts(perStepStats, 0, nil)
	q, err := e.NewRangeQuery(ctx, data, opts, text, time.Unix(0, 0), endOfDay, time.Minute)
	if strings.Contains(text, ":") && strings.HasSuffix(strings.TrimSuffix(text, ")"), "]") {
		q, err = e.NewInstantQuery(ctx, data, opts, text, endOfDay)
	}
	require.NoError(t, err)
	return q.Exec(ctx)
}

// sharedSeries implements seriesutil.SharedSeries, so it can be streamed.
type sharedSeries struct{ storage.Series }

func (sharedSeries) Shared() {}

const mib = 1 << 20

// emptyHeap is a heap with the given limit.
type emptyHeap int64

func (h emptyHeap) Limit() int64        { return int64(h) }
func (emptyHeap) Live() (int64, uint64) { return 0, 1 }
func (emptyHeap) Collect()              {}

type testBudget struct {
	*readbudget.Budget
	policy   *memory.Policy
	registry *prometheus.Registry
}

func newBudget(t *testing.T, capacity int64) testBudget {
	return newBudgetOn(t, emptyHeap(memory.LimitFor(capacity)))
}

func newBudgetOn(t *testing.T, heap memory.Heap) testBudget {
	b := testBudget{policy: memory.NewWithHeap(heap), registry: prometheus.NewRegistry()}
	b.Budget = readbudget.New(readbudget.Options{MaxWait: time.Minute, Logger: slog.New(slog.DiscardHandler), Registerer: b.registry, Memory: b.policy})
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

func (b testBudget) newEngine(o promql.EngineOpts, streams bool) *Engine {
	return New(o, Options{Budget: b.Budget, CPUs: func() int { return 2 }, NoFastPaths: !streams})
}

// metric returns the value of a gauge or counter.
func (b testBudget) metric(t *testing.T, name string) float64 {
	families, err := b.registry.Gather()
	require.NoError(t, err)
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].GetGauge().GetValue() + f.Metric[0].GetCounter().GetValue()
		}
	}
	require.FailNow(t, "no metric "+name)
	return 0
}

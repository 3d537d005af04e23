// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/logging"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// test/conformance/differential compares the results with Prometheus's. The tests here check how they are
// computed.

// graph evaluates a query over the whole day.
func graph(ctx context.Context, t *testing.T, e *Engine, data storage.Queryable, text string) (*promql.Result, Method) {
	q, err := e.NewRangeQuery(ctx, data, nil, text, time.Unix(0, 0), endOfDay, time.Minute)
	require.NoError(t, err)
	result := q.Exec(ctx)
	return result, MethodOf(q)
}

// onRead calls f whenever a series is read.
func (d *testData) onRead(f func()) *testData {
	for _, all := range d.series {
		for i, s := range all {
			all[i] = sharedSeries{&storage.SeriesEntry{Lset: s.Labels(), SampleIteratorFn: func(it chunkenc.Iterator) chunkenc.Iterator {
				f()
				return s.Iterator(it)
			}}}
		}
	}
	return d
}

func TestWhichQueriesAreStreamed(t *testing.T) {
	data, engine := newTestData(t), newBudget(t, 800*mib).newEngine(engineOptions(), true)
	for text, want := range map[string]Method{
		`dense_total offset 1h`: Streamed,
		`sum by (node) (rate(churn_total[5m]) * on (pod) group_left (node) pod_info) * 100`:   Streamed,
		`(count(dense_total == 1) or vector(0)) / sum(0 < bool changes(sparse[1h]))`:          Streamed,
		`histogram_quantile(0.9, sum by (le) (rate(classic_bucket[5m])))`:                     Streamed,
		`histogram_quantile(0.9, sum(increase(native[1h])))`:                                  Streamed,
		`histogram_avg(rate(native[5m]))`:                                                     Streamed,
		`topk(3, max_over_time(abs(dense_total)[1h:1m])) unless sparse`:                       Streamed,
		`label_replace(predict_linear(dense_total[5m], 4 * 3600) < time(), "a", "b", "", "")`: Streamed,
		`quantile(0.9, rate(dense_total[5m]))`:                                                Streamed,
		`dense_total / scalar(sum(dense_total))`:                                              Streamed,
		`absent(dense_total > 0) or absent_over_time(sparse[5m])`:                             Streamed,
		`rate(dense_total[5m]) / rate(dense_total[5m] @ 100)`:                                 Streamed,
		`time() - timestamp(dense_total) and on () hour() > 8`:                                Streamed,
		`count_values("v", label_join(sparse, "a", "-", "ns", "pod"))`:                        Streamed,
		`quantile_over_time(0.5, dense_total[1h]) > dense_total`:                              Streamed,
		`histogram_fraction(0, 2, rate(classic_bucket[5m]))`:                                  Streamed,
		`sort(rate(dense_total[5m]))`:                                                         PartlyStreamed,
		`sort(dense_total)`:                                                                   ByEngine,
		`count_values("v", native)`:                                                           ByEngine,
	} {
		result, method := graph(t.Context(), t, engine, data, text)
		require.NoError(t, result.Err, text)
		require.Equal(t, want, method, text)

		q, err := engine.NewInstantQuery(t.Context(), data, nil, text, endOfDay)
		require.NoError(t, err)
		require.NoError(t, q.Exec(t.Context()).Err, text)
		require.Equal(t, want, MethodOf(q), "instant query %s", text)
	}
}

func TestFailingQueryReadsEachSeriesOnce(t *testing.T) {
	var reads atomic.Int64
	data, engine := newTestData(t).onRead(func() { reads.Add(1) }), newBudget(t, 1<<40).newEngine(engineOptions(), true)
	result, _ := graph(t.Context(), t, engine, data, `rate(dense_total[5m]) / on (ns) rate(dense_total[1h])`)
	require.ErrorContains(t, result.Err, "many-to-many matching not allowed")
	require.EqualValues(t, 2*len(data.series["dense_total"]), reads.Load())
}

// The type of the error decides the HTTP status, and so whether a client retries.
func TestTimeoutAndCancellationWithEachMethod(t *testing.T) {
	for text, want := range map[string]Method{
		`sum(rate(dense_total[5m]))`: Streamed, `quantile(1/2, dense_total)`: ByEngine,
		`sum(dense_total @ 100)`: Streamed, `sort(dense_total @ 100)`: ByEngine,
	} {
		synctest.Test(t, func(t *testing.T) {
			data, o := newTestData(t).onRead(func() { time.Sleep(time.Second) }), engineOptions()
			o.Timeout = 90 * time.Second
			b := newBudget(t, 64*mib)
			engine := New(o, Options{Budget: b.Budget, CPUs: func() int { return 1 }})
			result, method := graph(t.Context(), t, engine, data, text)
			require.Equal(t, promql.ErrQueryTimeout("expression evaluation"), result.Err, text)
			require.Equal(t, want, method, text)

			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(80*time.Second, cancel)
			result, _ = graph(ctx, t, engine, data, text)
			require.Equal(t, promql.ErrQueryCanceled("expression evaluation"), result.Err, text)
		})
	}
}

// Each query would compute for many minutes within a single series.
func TestTimeoutInterruptsNestedSubqueries(t *testing.T) {
	const endless = `max_over_time(stddev_over_time(vector(time())[12h:1s])[1h:1ms])`
	data, o := newTestData(t), engineOptions()
	o.Timeout, o.MaxSamples = 300*time.Millisecond, 1e7
	engine := newBudget(t, 1024*mib).newEngine(o, true)
	for _, text := range []string{endless, "dense_total or " + endless} {
		result := runQuery(t.Context(), t, engine, data, text, false)
		require.ErrorAs(t, result.Err, new(promql.ErrQueryTimeout), text)
	}
}

func TestPanicOnAnyCPUFailsOnlyTheQuery(t *testing.T) {
	var reads atomic.Int64
	data := newTestData(t).onRead(func() { _ = make([]byte, 50-reads.Add(1)) })
	result, _ := graph(t.Context(), t, newBudget(t, 1<<40).newEngine(engineOptions(), true), data, `sum(rate(dense_total[5m]))`)
	require.ErrorContains(t, result.Err, "unexpected error")
}

func TestLargeQueriesAreStreamedInLittleMemory(t *testing.T) {
	data, engine := newTestData(t), newBudget(t, 8*mib).newEngine(engineOptions(), true)
	for _, text := range []string{
		`sum(max_over_time(rate(dense_total[30m])[4h:6s]))`,
		`sum(sum by (pod) (rate(churn_total[5m])))`,
		`sum by (node) (rate(churn_total[5m]) * on (pod) group_left (node) pod_info)`,
	} {
		result, method := graph(t.Context(), t, engine, data, text)
		require.NoError(t, result.Err, text)
		require.Equal(t, Streamed, method, text)
	}
	result, _ := graph(t.Context(), t, engine, data, `last_over_time(churn_total[1d])`)
	require.ErrorContains(t, result.Err, "needs at least", "the result must be charged as it grows")
}

func TestQueryIsLoggedOnce(t *testing.T) {
	b := newBudget(t, 64*mib)
	data, engine, file := newTestData(t), b.newEngine(engineOptions(), true), filepath.Join(t.TempDir(), "log")
	logger, err := logging.NewJSONFileLogger(file)
	require.NoError(t, err)
	engine.SetQueryLogger(logger)
	defer engine.SetQueryLogger(nil)
	for text, want := range map[string]Method{`sum(dense_total)`: Streamed, `quantile(1/2, dense_total)`: ByEngine} {
		_, method := graph(t.Context(), t, engine, data, text)
		require.Equal(t, want, method)
	}
	log, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, 2, strings.Count(string(log), "\n"))
	require.Equal(t, 2, strings.Count(string(log), `"totalQueryableSamples":144100`))
}

// The test data returns all series, as a storage does whose chunks span the range.
func TestSeriesLimitCountsOnlySeriesWithSamples(t *testing.T) {
	o := engineOptions()
	o.EnableQueryCost = true
	engine := newBudget(t, 800*mib).newEngine(o, true)
	engine.SetQueryLimits(80, 0, 0)
	q, err := engine.NewInstantQuery(t.Context(), newTestData(t), nil, `count(churn_total)`, time.Unix(90*60, 0))
	require.NoError(t, err)
	require.NoError(t, q.Exec(t.Context()).Err)
	require.EqualValues(t, 80, q.Stats().Samples.TotalSeries)
}

// The streamed operand has more points than it has read samples, and the rest does not fit.
func TestRejectionAfterStreaming(t *testing.T) {
	engine := newBudget(t, 8*mib).newEngine(engineOptions(), true)
	result := runQuery(t.Context(), t, engine, newTestData(t), `count_values("v", sort(last_over_time(sparse[1h])))`, true)
	require.ErrorContains(t, result.Err, "needs at least")
}

type timedOutIterator struct{ chunkenc.Iterator }

func (timedOutIterator) Err() error { return fmt.Errorf("read chunk: %w", context.DeadlineExceeded) }

func TestTimeoutInStorage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := &testData{onClose: func() {}, series: map[string][]storage.Series{"slow": {
			sharedSeries{&storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
				time.Sleep(2 * engineOptions().Timeout)
				return timedOutIterator{chunkenc.NewNopIterator()}
			}}},
		}}}
		for _, streams := range []bool{false, true} {
			result, _ := graph(t.Context(), t, newBudget(t, 1<<40).newEngine(engineOptions(), streams), data, "slow")
			require.Equal(t, promql.ErrQueryTimeout("expression evaluation"), result.Err)
		}
	})
}

// A query that asked for more memory halfway would deadlock with the others, and be aborted.
func TestQueriesThatFitAloneWaitForEachOther(t *testing.T) {
	for _, text := range []string{
		`max_over_time(quantile(1/2, rate(dense_total[5m]))[1d:20s])`,
		`max_over_time(quantile(1/2, rate(dense_total[5m]))[1d:12s])`,
		`max_over_time(sum(sparse and sparse)[1d:80s])`,
		`count_over_time((native + native)[1d:90s])`,
	} {
		for _, kind := range []string{"query", readbudget.KindRule} {
			synctest.Test(t, func(t *testing.T) {
				data, b := newTestData(t).onRead(func() { time.Sleep(time.Millisecond) }), newBudget(t, 16*mib)
				engine := New(engineOptions(), Options{Budget: b.Budget, CPUs: func() int { return 1 }})
				var all sync.WaitGroup
				for range 5 {
					all.Go(func() {
						ctx, r := b.Begin(t.Context(), kind, text)
						defer r.End()
						assert.NoError(t, runQuery(ctx, t, engine, data, text, false).Err, "%s %s", kind, text)
					})
				}
				all.Wait()
			})
		}
	}
}

// Without roundUp, the reservation would stop at 95% of the limit. That is too little for the query, and
// leaves no room for another attempt.
func TestLastAttemptGetsAllMemory(t *testing.T) {
	engine := New(engineOptions(), Options{Budget: newBudget(t, 13.5*mib).Budget, CPUs: func() int { return 1 }})
	const text = `max_over_time(quantile(1/2, rate(dense_total[5m]))[1d:12s])`
	require.NoError(t, runQuery(t.Context(), t, engine, newTestData(t), text, false).Err)
}

func TestTimeoutNamesTheWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, o := newBudget(t, 16*mib), engineOptions()
		o.Timeout = time.Second
		ctx, other := b.Begin(t.Context(), "query", "")
		defer other.End()
		require.NoError(t, readbudget.Reserve(ctx, other.Available()))
		ctx, r := b.Begin(t.Context(), "query", "")
		defer r.End()
		result, _ := graph(ctx, t, b.newEngine(o, true), newTestData(t), "dense_total")
		require.ErrorContains(t, result.Err, "waited 1s for memory")
	})
}

func TestGeneratedLabelsAreCharged(t *testing.T) {
	data, engine := newTestData(t), newBudget(t, 16*mib).newEngine(engineOptions(), true)
	for _, text := range []string{
		`count(label_join(pod_info, "x", "` + strings.Repeat("y", 1000) + `"` + strings.Repeat(`, "pod"`, 100) + `))`,
		`count(label_replace(label_replace(pod_info, "x", "` + strings.Repeat("$0", 100) + `", "pod", ".*"), "x", "` + strings.Repeat("$0", 100) + `", "x", ".*"))`,
		`count(count_values by (pod) ("` + strings.Repeat("y", 200_000) + `", sgn(dense_total @ 0)))`,
		`count(count_values by (pod) ("` + strings.Repeat("y", 200_000) + `", sort(dense_total @ 0)))`,
		`count(dense_total @ 0 * on () group_left (x) absent(missing{x="` + strings.Repeat("y", 200_000) + `"} @ 0))`,
	} {
		require.ErrorContains(t, runQuery(t.Context(), t, engine, data, text, false).Err, "needs at least")
	}
}

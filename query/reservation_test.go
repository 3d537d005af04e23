// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/test/testkit/isolate"
)

func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The engine's pools keep its intermediate results alive for one garbage collection. So the live
// heap at the end of a query is its peak, less the scratch space of the operators.
func TestChargeFollowsHeap(t *testing.T) {
	isolate.Run(t, "alone", func(t *testing.T) {
		defer debug.SetGCPercent(debug.SetGCPercent(-1))
		data := newTestData(t)
		b := newBudget(t, 64*mib)
		engine := b.newEngine(engineOptions(), false)
		for _, text := range []string{
			`sum by (ns) (rate(dense_total[5m]))`,
			`sum by (ns) (rate(churn_total[5m]))`,
			`sum by (pod) (rate(churn_total[5m]))`,
			`sum by (node) (rate(churn_total[5m]) * on (pod) group_left (node) pod_info)`,
			`topk(5000, rate(churn_total[5m]))`,
			`histogram_quantile(0.9, sum by (le, pod) (rate(classic_bucket[5m])))`,
			`histogram_quantile(0.9, sum(rate(native[5m])))`,
			`sum(sparse > 0)`,
			`churn_total`,
			`dense_total[30d:1m]`,
		} {
			runtime.GC()
			before := liveHeap()
			var held, charged int64
			data.onClose = func() { held, charged = liveHeap()-before, int64(b.metric(t, "deucalion_reads_memory_bytes")) }
			require.NoError(t, runQuery(t.Context(), t, engine, data, text, true).Err, text)
			t.Logf("held %5d KiB, charged %5d KiB: %s", held>>10, charged>>10, text)
			require.Greater(t, charged, held*3/4, text)
			require.Less(t, charged, max(growth*held, 16*mib)+4*mib, text) // The first attempt may take a quarter.
		}
	})
}

// Streaming reuses its buffers, so all that it allocates is an upper bound for its peak.
func TestStreamingChargeFollowsAllocations(t *testing.T) {
	data, b := newTestData(t), newBudget(t, 32*mib)
	engine := b.newEngine(engineOptions(), true)
	allocated := func() int64 {
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.TotalAlloc)
	}
	for _, text := range []string{
		`sum by (ns) (rate(dense_total[5m]))`,
		`sum by (pod) (rate(churn_total[5m]))`,
		`sum by (node) (rate(churn_total[5m]) * on (pod) group_left (node) pod_info)`,
		`topk(5, rate(churn_total[5m]))`,
		`histogram_quantile(0.9, sum by (le, pod) (rate(classic_bucket[5m])))`,
		`histogram_quantile(0.9, sum(rate(native[5m])))`,
		`sum(sparse and sparse)`,
		`churn_total`,
	} {
		var used, charged int64
		before := allocated()
		data.onClose = func() { used, charged = allocated()-before, int64(b.metric(t, "deucalion_reads_memory_bytes")) }
		require.NoError(t, runQuery(t.Context(), t, engine, data, text, false).Err, text)
		t.Logf("allocated %5d KiB, charged %5d KiB: %s", used>>10, charged>>10, text)
		require.Greater(t, charged, used/2, text)
		require.Less(t, charged, 2*used+4*mib, text)
	}
}

// These would not fit if every series had room for all steps, or every value became a series. Most
// outgrow their first sample limit.
func TestEngineQueriesThatFitAreAnswered(t *testing.T) {
	data, b := newTestData(t), newBudget(t, 10*mib)
	for _, text := range []string{
		`count_values("v", sgn(dense_total))`,
		`count(count_over_time(count_values("v", sgn(dense_total))[1d:1m]))`,
		`count_values("v", sgn(sort(dense_total)))`,
		`quantile(0.5, churn_total > 10)`,
		`quantile(1/2, churn_total > 10)`,
		`histogram_stddev(native)`,
		`count(churn_total smoothed)`,
		`max_over_time(missing[3d:1s])`,
		`count(pod_info @ 0 and on () label_replace(vector(1), "x", "` + strings.Repeat("y", 10_000) + `", "", ""))`,
	} {
		run := func(e promql.QueryEngine) []string {
			q, err := e.NewRangeQuery(t.Context(), data, promql.NewPrometheusQueryOpts(true, 0, nil), text, time.Unix(0, 0), endOfDay, time.Minute)
			require.NoError(t, err)
			return outcome(t.Context(), q)
		}
		o := engineOptions()
		for _, o.MaxSamples = range []int{50e6, 130e3} {
			require.Equal(t, run(promql.NewEngine(o)), run(b.newEngine(o, true)), "%s with limit %d", text, o.MaxSamples)
		}
	}
}

// The lookback repeats one histogram at each step of one series.
func TestRepeatedHistogramsAreCharged(t *testing.T) {
	data, engine := newTestData(t), newBudget(t, 32*mib).newEngine(engineOptions(), true)
	require.ErrorContains(t, runQuery(t.Context(), t, engine, data, `count_over_time(native[100s:1ms])`, false).Err, "needs at least")
}

// One step of the engine copies or prints a histogram for each series, and cannot be interrupted.
func TestCopiesOfHistogramsAreCharged(t *testing.T) {
	db := teststorage.New(t)
	app, at := db.Appender(t.Context()), endOfDay.UnixMilli()
	wide := &histogram.FloatHistogram{
		Schema: 8, Count: 2000, PositiveSpans: []histogram.Span{{Length: 2000}}, PositiveBuckets: slices.Repeat([]float64{1}, 2000),
	}
	_, err := app.AppendHistogram(0, labels.FromStrings("__name__", "wide"), at, nil, wide)
	require.NoError(t, err)
	for i := range 5000 {
		_, err = app.Append(0, labels.FromStrings("__name__", "g", "i", fmt.Sprint(i)), at, float64(i))
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
	engine := newBudget(t, 16*mib).newEngine(engineOptions(), false)
	for _, text := range []string{
		`g * on () group_left wide`,
		`wide * on () group_right g`,
		`count(count_values("v", g{i=~"[12].."} * on () group_left wide))`,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		require.ErrorContains(t, runQuery(t.Context(), t, engine, db, text, false).Err, "needs at least", text)
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(32*mib), text)
	}
	require.NoError(t, runQuery(t.Context(), t, engine, db, `g * on () group_left histogram_count(wide)`, false).Err)
}

// The engine does not count the points of a smoothed selector.
func TestSmoothedSelectorsAreCharged(t *testing.T) {
	data, engine := newTestData(t), newBudget(t, 16*mib).newEngine(engineOptions(), true)
	for _, text := range []string{
		`count_over_time(count(dense_total smoothed)[1d:4s])`,
		`count_over_time(count(native smoothed)[1d:6s])`,
	} {
		require.ErrorContains(t, runQuery(t.Context(), t, engine, data, text, false).Err, "needs at least", text)
	}
}

// A query that waits for memory has released its reservation, so other reads count on that memory.
func TestWaitingQueryDropsItsColumns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data, b := newTestData(t), newBudget(t, 256*mib)
		engine := b.newEngine(engineOptions(), true)
		for range idleArenas { // Arenas grow to the size of earlier queries.
			graph(t.Context(), t, engine, data, `native and native`)
		}
		ctx, other := b.Begin(t.Context(), "query", "")
		defer other.End()
		require.NoError(t, readbudget.Reserve(ctx, other.Available()-32*mib))
		runtime.GC() // With the next collection, this empties the pools of earlier tests.
		before := liveHeap()
		go func() {
			ctx, r := b.Begin(t.Context(), "query", "")
			defer r.End()
			runQuery(ctx, t, engine, data, `count_over_time((native and native)[1d:10s])`, false)
		}()
		synctest.Wait()
		require.EqualValues(t, 1, b.metric(t, "deucalion_reads_waited_total"))
		require.Less(t, liveHeap()-before, int64(4*mib))
	})
}

// The steps of a subquery take memory even if it selects little or nothing.
func TestLongSubqueriesAreRejectedBeforeTheyAllocate(t *testing.T) {
	data := newTestData(t)
	b := newBudget(t, 100*mib)
	engine := b.newEngine(engineOptions(), true)
	for _, text := range []string{
		`avg_over_time((sum(missing) > bool 0 or vector(0))[60d:1s])`,
		`avg_over_time(vector(1)[60d:1s])`,
		`avg_over_time(missing[200y:1ms])`,
		`avg_over_time((missing @ 0 * time())[200y:1ms])`,
		`avg_over_time(avg_over_time(vector(time())[60d:1s])[1h:1m])`,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		require.ErrorContains(t, runQuery(t.Context(), t, engine, data, text, false).Err, "needs at least", text)
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(mib), text)
	}
}

// Planning cannot be canceled, so its time must not double with each level of nesting.
func TestDeeplyNestedRangeFunctions(t *testing.T) {
	b := newBudget(t, 800*mib)
	text := strings.Repeat("quantile_over_time(scalar(", 64) + "missing" + strings.Repeat("), missing[1m])", 64)
	require.NoError(t, runQuery(t.Context(), t, b.newEngine(engineOptions(), true), &testData{onClose: func() {}}, text, false).Err)
}

// The response of a filter is usually far smaller than its input, so the query must not insist on
// memory for it that ingestion has taken since.
func TestFilterNeedsLittleMemory(t *testing.T) {
	data := newTestData(t)
	b := newBudget(t, 8*mib)
	var series atomic.Int64
	b.policy.Track(memory.Series, func() int64 { return series.Add(8) })
	ctx, r := b.Begin(t.Context(), "query", "")
	defer r.End()
	require.NoError(t, runQuery(ctx, t, b.newEngine(engineOptions(), true), data, `dense_total > 1439`, false).Err)
}

// fullHeap has reached its limit.
type fullHeap struct{ emptyHeap }

func (h fullHeap) Live() (int64, uint64) { return h.Limit(), 1 }

// The budget's own periodic check would come only after 50 series.
func TestEngineStopsWhenTheHeapIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reads := 0
		data := newTestData(t).onRead(func() { reads++; time.Sleep(time.Millisecond) })
		engine := newBudgetOn(t, fullHeap{100 * mib}).newEngine(engineOptions(), false)
		require.ErrorContains(t, runQuery(t.Context(), t, engine, data, "dense_total", false).Err, "about to run out of memory")
		require.Less(t, reads, 5)
	})
}

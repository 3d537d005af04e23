// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const (
	maxConcurrency = 20
	// seriesTime is the simulated CPU time for reading a series of a busyNode.
	seriesTime = time.Millisecond
)

// busyNode is an engine with one CPU. The metric "remote" waits for another system.
type busyNode struct {
	*testData
	budget  testBudget
	engine  *Engine
	latency time.Duration
	waiting atomic.Int64 // queries that wait for "remote"
}

func newBusyNode(t *testing.T, capacity int64, latency time.Duration) *busyNode {
	n := &busyNode{testData: newTestData(t), latency: latency}
	for _, all := range n.series {
		for i, s := range all {
			all[i] = &storage.SeriesEntry{Lset: s.Labels(), SampleIteratorFn: func(it chunkenc.Iterator) chunkenc.Iterator {
				time.Sleep(seriesTime)
				return s.Iterator(it)
			}}
		}
	}
	n.budget = newBudget(t, capacity)
	o := engineOptions()
	o.Reg = n.budget.registry
	var err error
	o.ActiveQueryTracker, err = NewTracker(t.TempDir(), maxConcurrency, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	n.engine = New(o, Options{Budget: n.budget.Budget, CPUs: func() int { return 1 }})
	t.Cleanup(func() { require.NoError(t, n.engine.Close()) })
	return n
}

func (n *busyNode) Querier(int64, int64) (storage.Querier, error) {
	return remoteQuerier{testQuerier{storage.NoopQuerier(), n.testData}, n}, nil
}

type remoteQuerier struct {
	testQuerier
	node *busyNode
}

func (q remoteQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	if ms[0].Value == "remote" {
		defer cpu.Block(ctx)()
		q.node.waiting.Add(1)
		defer q.node.waiting.Add(-1)
		time.Sleep(q.node.latency)
	}
	return q.testQuerier.Select(ctx, sorted, h, ms...)
}

// query runs an instant query and returns its duration.
func (n *busyNode) query(t *testing.T, kind, text string) time.Duration {
	ctx, began := t.Context(), time.Now()
	if kind != readbudget.KindRule {
		var r *readbudget.Read
		ctx, r = n.budget.Begin(ctx, kind, text)
		defer r.End()
	}
	q, err := n.engine.NewInstantQuery(ctx, n, nil, text, endOfDay)
	if assert.NoError(t, err, text) {
		defer q.Close()
		assert.NoError(t, q.Exec(ctx).Err, text)
	}
	return time.Since(began)
}

// start runs count queries in the background. The caller must call wait.
func (n *busyNode) start(t *testing.T, count int, kind, text string) (wait func()) {
	var all sync.WaitGroup
	for range count {
		all.Go(func() { n.query(t, kind, text) })
	}
	synctest.Wait()
	return all.Wait
}

func TestRulesOvertakeDashboards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, 800*mib, 0)
		const text = "sum(dense_total)"
		alone, began := n.query(t, readbudget.KindRule, text), time.Now()
		wait := n.start(t, 10, "query", text)
		assert.Less(t, n.query(t, readbudget.KindRule, text), 2*alone)
		wait()
		assert.GreaterOrEqual(t, time.Since(began), 10*alone, "queries must take turns on one CPU")
	})
}

func TestStalledQueriesDoNotDelayLocalQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, 800*mib, 30*time.Second)
		defer n.start(t, 5*maxConcurrency, readbudget.KindRule, "remote")()
		defer n.start(t, maxConcurrency, "query", "remote")()
		assert.Less(t, n.query(t, readbudget.KindRule, "native"), 100*seriesTime)
		assert.Less(t, n.query(t, "query", "native"), stallTime+100*seriesTime)
	})
}

func TestConcurrencyLimitHoldsWhileStorageResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, 800*mib, stallTime*2/3)
		defer n.start(t, 3*maxConcurrency, "query", "remote + remote")()
		for range 10 {
			time.Sleep(stallTime / 4)
			assert.LessOrEqual(t, n.waiting.Load(), int64(maxConcurrency))
		}
		assert.Positive(t, n.waiting.Load())
	})
}

// Queries wait for memory, the turn, the CPU and remote storage, each while holding some of the
// others.
func TestQueriesFinishWithLittleMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, 16*mib, 2*stallTime)
		for _, kind := range []string{"query", readbudget.KindRule} {
			defer n.start(t, 5, kind, "max_over_time(rate(dense_total[5m])[1d:1m])")()
			defer n.start(t, 5, kind, "sum(sparse) or remote")()
		}
		time.Sleep(time.Minute)
		assert.Positive(t, n.budget.metric(t, "deucalion_reads_waited_total"), "queries that have waited for memory")
	})
}

// The mixin's alert PrometheusHighQueryLoad compares these two metrics.
func TestFullQueueIsVisibleAndDoesNotDelayRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, 800*mib, stallTime*2/3)
		defer n.start(t, 2*maxConcurrency, "query", "remote")()
		assert.EqualValues(t, maxConcurrency, n.budget.metric(t, "prometheus_engine_queries_concurrent_max"))
		assert.GreaterOrEqual(t, n.budget.metric(t, "prometheus_engine_queries"), float64(maxConcurrency))
		assert.Less(t, n.query(t, readbudget.KindRule, "native"), 100*seriesTime)

		ctx, cancel := context.WithTimeout(t.Context(), stallTime/10)
		defer cancel()
		ctx, r := n.budget.Begin(ctx, "query", "")
		defer r.End()
		_, err := n.engine.NewInstantQuery(ctx, n, nil, "vector(1)", endOfDay)
		assert.Equal(t, context.DeadlineExceeded, err, "Prometheus's error for a full queue")
	})
}

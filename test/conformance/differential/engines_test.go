// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// never is a timeout that no test reaches.
const never = 24 * time.Hour

func engineOptions(q request) promql.EngineOpts {
	return promql.EngineOpts{
		MaxSamples:               int(cmp.Or(q.limits.samples, 50_000_000)),
		Timeout:                  never,
		NoStepSubqueryIntervalFn: func(int64) int64 { return minute },
		EnableAtModifier:         true,
		EnableNegativeOffset:     true,
		EnablePerStepStats:       true,
		EnableDelayedNameRemoval: q.features.delayedName,
		EnableTypeAndUnitLabels:  q.features.typeAndUnit,
		UseStartTimestamps:       q.features.startTimestamps,
		EnableQueryCost:          q.features.queryCost,
		Parser:                   parser.NewParser(parser.Options{EnableExperimentalFunctions: true, EnableBinopFillModifiers: true}),
	}
}

// observer receives a result before the query is closed. The query is nil if it is invalid.
type observer func(promql.Query, *promql.Result)

// execStock evaluates q with Prometheus's engine.
func execStock(t testing.TB, data promstorage.Queryable, q request, observe observer) {
	e := promql.NewEngine(engineOptions(q))
	e.SetQueryLimits(uint64(q.limits.series), uint64(q.limits.samplesRead), 0)
	exec(t.Context(), e, data, q, observe)
}

// execOurs evaluates q with our engine. Each query has its own budget, so that it can be repeated
// without the queries before it.
func execOurs(t testing.TB, store *storage.Store, q request, observe observer) (method query.Method) {
	budget := readbudget.New(readbudget.Options{
		MaxWait: never, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),

		Memory: memory.NewWithHeap(&emptyHeap{limit: memory.LimitFor(cmp.Or(q.memory, 64<<30))}),
	})
	defer func() { require.NoError(t, budget.Close()) }()
	e := query.New(engineOptions(q), query.Options{Budget: budget, Cache: q.cache, CPUs: func() int { return q.cpus }})
	e.SetQueryLimits(uint64(q.limits.series), uint64(q.limits.samplesRead), 0)
	ctx := query.WithCacheable(t.Context())
	if !q.rule {
		var read *readbudget.Read
		ctx, read = budget.Begin(ctx, "query", q.expr.text)
		defer read.End()
	}
	data := budget.Charge(store, readbudget.SeriesAPIFootprint)
	repeat := func() {
		for i := 0; q.repeated && i < 2; i++ {
			exec(ctx, e, data, q, func(promql.Query, *promql.Result) {})
		}
	}
	repeat()
	exec(ctx, e, data, q, func(qry promql.Query, result *promql.Result) {
		repeat()
		if qry != nil {
			method = query.MethodOf(qry)
		}
		observe(qry, result)
	})
	return method
}

func exec(ctx context.Context, e promql.QueryEngine, data promstorage.Queryable, q request, observe observer) {
	var (
		query promql.Query
		err   error
	)
	opts, start := promql.NewPrometheusQueryOpts(q.perStepStats, q.lookback, nil), time.UnixMilli(q.start)
	if q.step == 0 {
		query, err = e.NewInstantQuery(ctx, data, opts, q.expr.text, start)
	} else {
		query, err = e.NewRangeQuery(ctx, data, opts, q.expr.text, start, time.UnixMilli(q.end), time.Duration(q.step)*time.Millisecond)
	}
	if err != nil {
		observe(nil, &promql.Result{Err: err})
		return
	}
	defer query.Close()
	observe(query, query.Exec(ctx))
}

// emptyHeap makes a budget independent of the memory that the test itself uses.
type emptyHeap struct {
	limit       int64
	collections atomic.Uint64
}

func (h *emptyHeap) Limit() int64 { return h.limit }

func (h *emptyHeap) Live() (int64, uint64) { return 0, 1 + h.collections.Load() }

func (h *emptyHeap) Collect() { h.collections.Add(1) }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package query decides how each PromQL query is evaluated, runs it within the node's memory and
// CPUs, and caches the results of range queries. Package syntax has the parser.
//
//	plan.go    the planner: the steps of a query from top to bottom
//	cache*.go  the result cache
//
// Prometheus's engine sees every query once. It queues it, selects its series, times it out, logs
// it and counts it. The planner may only take over the evaluation in between: package eval
// evaluates as much as it can, and a second engine the rest.
//
// Prometheus's engine evaluates the whole query if it reads from remote_read or deduplicates HA
// replicas in the bucket, if the feature promql-delayed-name-removal or query-cost is enabled, or
// with --query.disable-fast-paths. Otherwise it takes over at the first operation that is not
// streamed, such as sort, limit_ratio, or rate with the feature use-start-timestamps.
package query

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Options configures an Engine.
type Options struct {
	Budget *readbudget.Budget
	// CPUs returns the number of CPUs for queries. The default is cpu.Count.
	CPUs func() int
	// NoFastPaths leaves all evaluation to Prometheus's engine.
	NoFastPaths bool
	// Cache serves the range queries whose context is from WithCacheable. Optional.
	Cache *Cache
	// RecordRule lists a rule query as active. Optional.
	RecordRule func(ctx context.Context, text string, read querystats.Read) (context.Context, *querystats.Query)
}

// Engine implements promql.QueryEngine. A query whose context carries no readbudget.Read is a rule
// query.
type Engine struct {
	*promql.Engine
	worker     *promql.Engine // the template for runWorker; has no queue, metrics or query log
	opts       Options
	engineOpts promql.EngineOpts
	scheduler  *cpu.Scheduler
	arenas     chan *arenas // those that no query is using
}

var _ promql.QuerySlotAcquirer = (*Engine)(nil)

// arenas holds the reusable memory of one query. scratch is reset after each attempt to evaluate it.
type arenas struct{ series, scratch seriesutil.Arena }

// idleArenas is small, because no budget covers the memory that idle arenas keep.
const idleArenas = 2

// New returns an engine. The tracker in engineOpts, if any, should be from NewTracker.
func New(engineOpts promql.EngineOpts, o Options) *Engine {
	prompatch.InstallInterrupts()
	prompatch.InstallPointPools()
	prompatch.InstallTracerHook()
	if o.CPUs == nil {
		o.CPUs = cpu.Count
	}
	if engineOpts.Logger == nil {
		engineOpts.Logger = slog.New(slog.DiscardHandler)
	}
	e := &Engine{Engine: promql.NewEngine(engineOpts), opts: o, engineOpts: engineOpts, scheduler: cpu.NewScheduler(o.CPUs)}
	e.arenas = make(chan *arenas, idleArenas)
	for range idleArenas {
		e.arenas <- &arenas{}
	}
	if engineOpts.Reg != nil {
		engineOpts.Reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "deucalion_reads_waiting_for_cpu",
			Help: "Number of running queries that wait for a CPU that other queries are using.",
		}, func() float64 { return float64(e.scheduler.Waiting()) }))
	}
	engineOpts.Reg, engineOpts.FeatureRegistry, engineOpts.ActiveQueryTracker = nil, nil, nil
	e.worker = promql.NewEngine(engineOpts)
	return e
}

// Schedule lets a read other than a PromQL query take turns with the queries. The caller must end
// the task.
func (e *Engine) Schedule(ctx context.Context, read *readbudget.Read) (context.Context, *cpu.Task) {
	return e.scheduler.Begin(ctx, cpu.TaskOptions{Stalled: read.ReleaseTurn, StallTime: stallTime})
}

// withArena returns a context with an arena, and an arena for streaming, if any are idle.
func (e *Engine) withArena(ctx context.Context) (_ context.Context, scratch *seriesutil.Arena, release func()) {
	select {
	case a := <-e.arenas:
		return seriesutil.WithArena(ctx, &a.series), &a.scratch, func() {
			a.series.Reset()
			e.arenas <- a
		}
	default:
		return ctx, nil, func() {}
	}
}

// NewInstantQuery implements promql.QueryEngine.
func (e *Engine) NewInstantQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, at time.Time) (_ promql.Query, err error) {
	q := &query{engine: e, data: data, opts: o}
	if q.Query, err = e.Engine.NewInstantQuery(ctx, q, o, text, at); err != nil {
		return nil, err
	}
	return q, nil
}

// NewRangeQuery implements promql.QueryEngine.
func (e *Engine) NewRangeQuery(
	ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, start, end time.Time, step time.Duration,
) (_ promql.Query, err error) {
	q := &query{engine: e, data: data, opts: o}
	if q.Query, err = e.Engine.NewRangeQuery(ctx, q, o, text, start, end, step); err != nil {
		return nil, err
	}
	return q, nil
}

// Method is a way to evaluate a query.
type Method string

// The methods of evaluation.
const (
	ByEngine       Method = "engine"
	Streamed       Method = "streamed"
	PartlyStreamed Method = "partly streamed"
	Cached         Method = "cached" // wholly or partly
)

// MethodOf returns how an Engine has evaluated q.
func MethodOf(q promql.Query) Method { return q.(*query).method }

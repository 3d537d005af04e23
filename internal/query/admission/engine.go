// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
	"github.com/deucaliondb/deucalion/internal/query/split"
)

// Engine is a PromQL engine that evaluates queries within a Budget. A query whose context carries
// no Read is treated as a rule query.
type Engine struct {
	*split.Engine
	budget *Budget
	slots  chan struct{} // semaphore that limits the number of concurrent user queries
	// defaultStep returns the step of a subquery that has none.
	defaultStep func(rangeMillis int64) int64
}

// NewEngine returns an engine that reserves its memory from b. maxConcurrent is the number of
// queries evaluated at once. A quarter of these slots is kept for rule queries, because user
// queries keep their slots while they wait for memory.
func (b *Budget) NewEngine(o promql.EngineOpts, maxConcurrent int) *Engine {
	slots := make(chan struct{}, max(1, maxConcurrent-maxConcurrent/4))
	for range cap(slots) {
		slots <- struct{}{}
	}
	if o.ActiveQueryTracker != nil {
		o.ActiveQueryTracker = &tracker{QueryTracker: o.ActiveQueryTracker, releases: map[int]func(){}}
	}
	prompatch.InstallPointSlices()
	newEngine := split.New
	if b.opts.NoFastPaths {
		newEngine = split.NewReference
	}
	return &Engine{newEngine(o), b, slots, o.NoStepSubqueryIntervalFn}
}

// NewInstantQuery implements promql.QueryEngine.
func (e *Engine) NewInstantQuery(
	ctx context.Context, q storage.Queryable, opts promql.QueryOpts, qs string, ts time.Time,
) (promql.Query, error) {
	return e.wrap(e.Engine.NewInstantQuery(ctx, q, opts, qs, ts))
}

// NewRangeQuery implements promql.QueryEngine.
func (e *Engine) NewRangeQuery(
	ctx context.Context, q storage.Queryable, opts promql.QueryOpts, qs string, start, end time.Time, interval time.Duration,
) (promql.Query, error) {
	return e.wrap(e.Engine.NewRangeQuery(ctx, q, opts, qs, start, end, interval))
}

func (e *Engine) wrap(q promql.Query, err error) (promql.Query, error) {
	if err != nil {
		return nil, err
	}
	return &query{q, e}, nil
}

type query struct {
	promql.Query
	engine *Engine
}

func (q *query) Exec(ctx context.Context) *promql.Result {
	r := fromContext(ctx)
	if r == nil {
		ctx, r = q.engine.budget.Begin(ctx, KindRule, q.String())
		defer r.End()
		return q.schedule(ctx, r, &permits{})
	}
	if err := r.wait(ctx, q.engine.slots, time.Now()); err != nil {
		return &promql.Result{Err: err}
	}
	held := &permits{}
	defer held.add(func() { q.engine.slots <- struct{}{} })()
	if p, ok := q.Query.(*split.Query); ok { // Share the CPUs among the running queries.
		p.Most = runtime.GOMAXPROCS(0) / (cap(q.engine.slots) - len(q.engine.slots))
	}
	before := r.reservedBytes()
	result := q.schedule(ctx, r, held)
	resultBytes := before
	if result.Err == nil {
		resultBytes += valueBytes(result.Value) + JSONBytes(result.Value)
	}
	if err := r.resize(ctx, resultBytes); err != nil && result.Err == nil {
		return &promql.Result{Err: err, Warnings: result.Warnings}
	}
	return result
}

// schedule evaluates the query as a task of the scheduler. If the query stalls, it gives up
// everything that queries of local samples may need, except for its memory.
func (q *query) schedule(ctx context.Context, r *Read, held *permits) *promql.Result {
	o := scheduler.Options{Rule: r.rule, Stalled: func() {
		held.release()
		r.releaseTurn()
	}}
	if !r.rule {
		o.StallTime = stallTime
	}
	if p, ok := q.Query.(*split.Query); ok {
		o.Width = p.Workers(ctx)
	}
	ctx, task := q.engine.budget.scheduler.Begin(context.WithValue(ctx, permitsKey{}, held), o)
	defer task.End()
	return q.evaluate(ctx, r)
}

// evaluate runs the query and charges it to r.
func (q *query) evaluate(ctx context.Context, r *Read) *promql.Result {
	statement := q.Statement().(*parser.EvalStmt)
	p := newPlan(r, statement, q.engine.defaultStep)
	rangeQuery, ok := q.Query.(*split.Query)
	if !ok {
		return p.exec(ctx, q.Query.Exec)
	}
	p.workers, p.canBatch = float64(rangeQuery.Workers(ctx)), rangeQuery.CanBatch()
	p.streams = rangeQuery.Streams(ctx)
	before := r.reservedBytes()
	if result := p.exec(ctx, rangeQuery.Exec); !errors.Is(result.Err, errNeedsBatches) {
		return result
	}
	if err := r.resize(ctx, before); err != nil {
		return &promql.Result{Err: err}
	}
	p = newPlan(r, statement, q.engine.defaultStep)
	p.batched = true
	return p.exec(ctx, func(ctx context.Context) *promql.Result { return rangeQuery.ExecInBatches(ctx, p) })
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"
	"runtime"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/split"
)

// Engine evaluates queries within a Budget. Those without a read in their context are of rules.
type Engine struct {
	*split.Engine
	budget *Budget
	places chan struct{} // one for each query of people that is evaluated at once
}

// NewEngine returns an engine within b. atOnce is how many queries it evaluates at once; some of these places are kept for rules, as the others may
// wait for memory in theirs.
func (b *Budget) NewEngine(o promql.EngineOpts, atOnce int) *Engine {
	places := make(chan struct{}, max(1, atOnce-atOnce/4))
	for range cap(places) {
		places <- struct{}{}
	}
	return &Engine{split.New(o), b, places}
}

func (e *Engine) NewInstantQuery(ctx context.Context, q storage.Queryable, opts promql.QueryOpts, qs string, ts time.Time) (promql.Query, error) {
	return e.within(e.Engine.NewInstantQuery(ctx, q, opts, qs, ts))
}

func (e *Engine) NewRangeQuery(ctx context.Context, q storage.Queryable, opts promql.QueryOpts, qs string, start, end time.Time, interval time.Duration) (promql.Query, error) {
	return e.within(e.Engine.NewRangeQuery(ctx, q, opts, qs, start, end, interval))
}

func (e *Engine) within(q promql.Query, err error) (promql.Query, error) {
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
	r := from(ctx)
	if r == nil {
		ctx, r = q.engine.budget.Begin(ctx, KindRule, q.String())
		defer r.End()
		return r.evaluate(ctx, q.Query)
	}
	if err := r.wait(ctx, q.engine.places, time.Now()); err != nil {
		return &promql.Result{Err: err}
	}
	defer func() { q.engine.places <- struct{}{} }()
	if p, ok := q.Query.(*split.Query); ok { // with many queries at once, no processor is idle
		p.Most = runtime.GOMAXPROCS(0) / (cap(q.engine.places) - len(q.engine.places))
	}
	before := r.holds()
	result := r.evaluate(ctx, q.Query)
	answer := before
	if result.Err == nil {
		answer += valueBytes(result.Value) + TextBytes(result.Value)
	}
	if err := r.settle(ctx, answer); err != nil && result.Err == nil {
		return &promql.Result{Err: err, Warnings: result.Warnings}
	}
	return result
}

func (r *Read) evaluate(ctx context.Context, q promql.Query) *promql.Result {
	r.plan = planOf(q.Statement())
	defer func() { r.plan = nil }()
	result := q.Exec(ctx)
	if err := r.Err(); err != nil && result.Err != nil {
		result.Err = err // the engine says no more than that it was stopped
	}
	return result
}

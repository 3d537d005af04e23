// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"context"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/query/hints"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
)

// query connects a plan to a query of Prometheus's engine, for which it is the storage.Queryable.
type query struct {
	promql.Query
	engine *Engine
	data   storage.Queryable
	opts   promql.QueryOpts

	plan      *plan // set during Exec
	method    Method
	remainder promql.Query // the worker's query that holds the result, or nil
}

// Exec implements promql.Query.
func (q *query) Exec(ctx context.Context) *promql.Result {
	read := admission.FromContext(ctx)
	if read == nil {
		ctx, read = q.engine.opts.Budget.Begin(ctx, admission.KindRule, q.String())
		defer read.End()
		return q.run(ctx, read)
	}
	// From here on, the read needs memory only for the result and its encoding.
	bytes := read.Reserved()
	result := q.run(ctx, read)
	if result.Err == nil {
		bytes += valueBytes(result.Value) + JSONBytes(result.Value)
	}
	if err := read.Resize(ctx, bytes); err != nil && result.Err == nil {
		return &promql.Result{Err: err, Warnings: result.Warnings}
	}
	return result
}

// run executes the query as a task of the scheduler. If the query stalls, it gives up everything
// that queries of local samples may need, except for its memory.
func (q *query) run(ctx context.Context, read *admission.Read) *promql.Result {
	held := &permit{}
	o := scheduler.Options{Rule: read.IsRule(), Stalled: func() {
		held.release()
		read.ReleaseTurn()
	}}
	if !o.Rule {
		o.StallTime = stallTime
	}
	ctx, task := q.engine.scheduler.Begin(context.WithValue(ctx, permitKey{}, held), o)
	defer task.End()

	p := newPlan(ctx, q, read)
	q.plan, q.method = p, ByEngine
	defer func() {
		q.plan = nil
		for _, s := range p.selections {
			*s = selection{} // The syntax tree refers to s for as long as the query exists.
		}
	}()
	result := q.Query.Exec(ctx)
	if p.replaced != nil {
		result = p.replaced.Finish(result)
	}
	if cause := read.Err(); result.Err != nil && cause != nil {
		result.Err = cause // The engine knows only that the query was canceled.
	}
	return result
}

// Close implements promql.Query.
func (q *query) Close() {
	if q.Query.Close(); q.remainder != nil {
		q.remainder.Close()
	}
}

// Querier implements storage.Queryable.
func (q *query) Querier(mint, maxt int64) (storage.Querier, error) {
	p := q.plan
	if len(p.ordered) == 0 { // There will be no call of Select.
		if err := p.prepare(); err != nil {
			return nil, err
		}
	}
	var err error
	if p.storage, err = q.data.Querier(mint, maxt); err != nil {
		return nil, err
	}
	return &selectingQuerier{Querier: p.storage, plan: p}, nil
}

// selectingQuerier passes the engine's calls of Select to the storage. The engine makes one for each
// selector before it evaluates anything, so the last call starts the plan.
type selectingQuerier struct {
	storage.Querier
	plan  *plan
	calls int
}

// Select implements storage.Querier.
func (q *selectingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	p := q.plan
	if q.calls++; q.calls > len(p.ordered) {
		return p.selectForInfo(ctx, sorted, h, ms)
	}
	p.ctx = ctx // It has the query's deadline.
	p.task.Yield(ctx)
	s := p.ordered[q.calls-1]
	ctx = admission.WithFootprint(ctx, admission.Footprint{}) // selection.load charges the series.
	switch v := s.selector; {
	case v.SkipHistogramBuckets: // The engine compares each histogram with the previous one.
		ctx = hints.WithResetHints(ctx)
	case h.Step == 0 && h.Range == 0 && !v.Smoothed && !v.Anchored && !p.engine.opts.NoFastPaths:
		ctx = hints.WithLatestOnly(ctx)
	}
	if s.set, s.hints = q.Querier.Select(ctx, sorted, h, ms...), *h; q.calls == len(p.ordered) {
		p.start()
	}
	return p.engineSet(s, math.MinInt64)
}

// selectForInfo serves the function info, which selects further series during the evaluation.
func (p *plan) selectForInfo(ctx context.Context, sorted bool, h *storage.SelectHints, ms []*labels.Matcher) storage.SeriesSet {
	perSeries := selectedSeriesBytes + operandSeriesBytes + int64(min(p.grid.steps, maxPreallocated))*floatBytes
	return p.storage.Select(admission.WithFootprint(ctx, admission.Footprint{Series: perSeries, Label: 2}), sorted, h, ms...)
}

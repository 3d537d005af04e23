// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/query/eval"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// query connects a plan to a query of Prometheus's engine, for which it is the storage.Queryable.
type query struct {
	promql.Query
	engine *Engine
	data   storage.Queryable
	opts   promql.QueryOpts

	plan      *plan             // set during Exec
	scratch   *seriesutil.Arena // valid during Exec; may be nil
	method    Method
	err       error        // from a wait for memory
	remainder promql.Query // the worker's query that holds the result, or nil
}

// Exec implements promql.Query.
func (q *query) Exec(ctx context.Context) *promql.Result {
	read := readbudget.FromContext(ctx)
	if read == nil {
		ctx, read = q.engine.opts.Budget.Begin(ctx, readbudget.KindRule, q.String())
		defer read.End()
		if q.engine.opts.RecordRule != nil {
			var recorded *querystats.Query
			ctx, recorded = q.engine.opts.RecordRule(ctx, q.String(), read)
			defer recorded.End()
		}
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
func (q *query) run(ctx context.Context, read *readbudget.Read) *promql.Result {
	var cached *cachedPlan
	if r, ok := q.cacheRequest(ctx); ok {
		cached = &cachedPlan{CacheLookup: q.engine.opts.Cache.Begin(r)}
		defer cached.Close()
	}
	ctx, scratch, release := q.engine.withArena(ctx)
	defer release()
	held := &permit{}
	o := cpu.TaskOptions{Rule: read.IsRule(), Stalled: func() {
		held.release()
		read.ReleaseTurn()
	}}
	if !o.Rule {
		o.StallTime = stallTime
	}
	ctx, task := q.engine.scheduler.Begin(context.WithValue(ctx, permitKey{}, held), o)
	defer task.End()

	p := newPlan(ctx, q, read, *q.Statement().(*parser.EvalStmt))
	q.plan, q.scratch, q.method, p.cached = p, scratch, ByEngine, cached
	defer func() {
		q.plan = nil
		p.release()
	}()
	if !p.mayTakeOver() {
		timed, cancel := context.WithTimeout(ctx, q.engine.engineOpts.Timeout) // Exec hides its deadline.
		defer cancel()
		defer prompatch.Interruptible(timed, q.Query)()
	}
	result := q.Query.Exec(prompatch.WithCheckpoint(ctx, p.checkpoint))
	if p.replaced != nil {
		result = p.replaced.Finish(result)
	}
	p.reportMemory(result.Err)
	switch cause := read.Err(); {
	case errors.Is(cause, readbudget.ErrCanceled): // An interrupted remote read is only a warning.
		result.Value, result.Err = nil, cause
	case result.Err == nil && cached != nil:
		p.store(result)
	case result.Err == nil:
	case cause != nil: // The engine knows only that the query was canceled.
		result.Err = cause
	case errors.As(p.err, new(*readbudget.Error)): // Or that it has timed out, but not on what.
		result.Err = p.err
	case p.storage != nil && errors.Is(result.Err, context.DeadlineExceeded) && errors.Is(p.ctx.Err(), context.DeadlineExceeded):
		result.Err = eval.ContextError(p.ctx) // The storage has noticed the timeout first.
	}
	return result
}

// Close implements promql.Query.
func (q *query) Close() {
	if q.Query.Close(); q.remainder != nil {
		q.remainder.Close()
	}
}

// engineOptions returns the engine's options with those of the query.
func (q *query) engineOptions() promql.EngineOpts {
	o := q.engine.engineOpts
	o.EnablePerStepStats = q.Stats().Samples.EnablePerStepStats
	if q.opts != nil && q.opts.UseStartTimestamps() != nil {
		o.UseStartTimestamps = *q.opts.UseStartTimestamps()
	}
	return o
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// Batcher controls the memory of a query that is evaluated in batches.
type Batcher interface {
	// BatchSteps returns the number of steps in a batch. It is called after the series have been
	// selected.
	BatchSteps() int64
	// Retain is called after each batch with the result so far. An error fails the query.
	Retain(ctx context.Context, result promql.Matrix) error
}

// CanBatch reports whether ExecInBatches may be called.
func (q *Query) CanBatch() bool {
	s := q.Statement().(*parser.EvalStmt)
	return !q.perStep && !q.engine.disabled && s.Interval >= time.Millisecond && s.End.Sub(s.Start) >= s.Interval && batchable(s.Expr)
}

// ExecInBatches is like Exec, but evaluates one subrange after the other, so that only the
// intermediate results of one subrange are in memory at a time. It may follow a call of Exec that
// was canceled before the evaluation began.
//
// There is no fallback to the unsplit query, which would need too much memory. So the peak samples
// can be higher than those of the unsplit query, and numbers in warnings can differ. So can the
// order of groups, which decides ties and rounding in nested aggregations.
func (q *Query) ExecInBatches(ctx context.Context, b Batcher) *promql.Result {
	q.batcher, q.hasSubquery = b, hasSubquery(q.Statement().(*parser.EvalStmt).Expr)
	return q.Query.Exec(ctx)
}

// runBatches evaluates the full range in batches and concatenates their results.
func (a *resultQuerier) runBatches() (all promql.Matrix, err error) {
	b := a.query.batcher
	// The sum of the peaks stands in for the peak of the unsplit query. It can be many times too high
	// if each batch repeats most of a subquery, so then the limit applies to each batch.
	limitSum := !a.query.hasSubquery
	step, steps := a.step.Milliseconds(), b.BatchSteps()
	for start, end := a.fullRange.start.UnixMilli(), a.fullRange.end.UnixMilli(); start <= end; start += steps * step {
		values, err := a.runBatch(timeRange{time.UnixMilli(start), time.UnixMilli(min(end, start+(steps-1)*step))})
		if err != nil {
			return nil, err
		}
		if limitSum && a.samples.PeakSamples > a.query.engine.maxSamples {
			return nil, promql.ErrTooManySamples("query execution")
		}
		all = concat(all, values)
		if err := b.Retain(a.ctx, all); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// runBatch evaluates one subrange. It copies the points, so that the next batch can reuse the
// engine's slices.
func (a *resultQuerier) runBatch(r timeRange) (promql.Matrix, error) {
	q, err := a.query.newWorkerQuery(storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return a.querierFor(r), nil }))
	if err != nil {
		return nil, err
	}
	defer q.Close()
	prompatch.SetRange(q, r.start, r.end)
	result := q.Exec(a.ctx)
	a.addStats(q.Stats().Samples)
	a.warnings.Merge(result.Warnings)
	values, err := result.Matrix()
	values = slices.Clone(values)
	for i, s := range values {
		values[i].Floats, values[i].Histograms = slices.Clone(s.Floats), slices.Clone(s.Histograms)
	}
	return values, err
}

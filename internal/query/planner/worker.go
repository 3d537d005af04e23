// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"context"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/stream"
)

// runWorker evaluates s with the second engine over the selected series, and adds its statistics to
// the query's. The result is valid until the returned query is closed.
func (p *plan) runWorker(s parser.EvalStmt) (promql.Query, *promql.Result) {
	querier := &replayingQuerier{storage.NoopQuerier(), p, p.ordered, s.Start.After(p.statement.Start)}
	data := storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return querier, nil })
	q, err := prompatch.NewStatementQuery(p.ctx, p.engine.worker, data, p.opts, s)
	if err != nil {
		return nil, &promql.Result{Err: err}
	}
	result := q.Exec(p.ctx)
	stream.AddSamples(p.Stats().Samples, q.Stats().Samples)
	return q, result
}

// replayingQuerier returns the selections of a plan, in the order in which the engine asks for them.
type replayingQuerier struct {
	storage.Querier
	plan         *plan
	remaining    []*selection
	isLaterBatch bool
}

// Select implements storage.Querier.
func (q *replayingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	if len(q.remaining) == 0 {
		return q.plan.selectForInfo(ctx, sorted, h, ms)
	}
	s := q.remaining[0]
	if q.remaining = q.remaining[1:]; q.isLaterBatch {
		return q.plan.engineSet(s, h.Start)
	}
	return q.plan.engineSet(s, math.MinInt64)
}

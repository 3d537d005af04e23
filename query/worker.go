// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/query/eval"
)

// evaluateRemainder lets the engine evaluate the statement, beside streamed operands of the given
// size. The engine cannot report its memory, so it gets the sample limit that fits into the
// reservation, and starts again with a larger one if it reaches that limit.
func (p *plan) evaluateRemainder(operandBytes int64) *promql.Result {
	d, maxSamples := p.dimensions(true), p.engine.engineOpts.MaxSamples
	fixed, perSample := operandBytes+d.engineBytes(), d.sampleBytes()
	bytesFor := func(samples float64) int64 {
		samples = min(samples, float64(maxSamples))
		return fixed + toBytes(samples*perSample+min(samples, d.subquerySteps)*subqueryStepBytes)
	}
	for {
		exceeded := float64(p.exceededLimit)
		needed, wanted := bytesFor(exceeded*minGrowth+1), p.roundUp(bytesFor(exceeded*growth))
		if p.exceededLimit == 0 && !p.hasWaited {
			initial := p.initialSampleBytes(d)
			wanted = min(bytesFor(initial/perSample), fixed+toBytes(2*initial))
		} else if needed <= p.reserved {
			wanted = needed
		}
		if err := p.grow(needed, wanted); err != nil {
			return &promql.Result{Err: err}
		}
		limit := min(maxSamples, p.sampleLimit(d, p.reserved-fixed))
		result := p.runWorker(limit)
		if limit == maxSamples || !errors.As(result.Err, new(promql.ErrTooManySamples)) {
			return result
		}
		p.exceededLimit, p.remainder = limit, nil
	}
}

// runWorker evaluates the statement with a second engine over the selected series. The result is
// valid until p.remainder is closed.
func (p *plan) runWorker(maxSamples int) *promql.Result {
	worker, err := prompatch.WithSampleLimit(p.engine.worker, maxSamples)
	if err != nil {
		return &promql.Result{Err: err}
	}
	querier := &replayingQuerier{storage.NoopQuerier(), p, p.ordered}
	data := storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return querier, nil })
	s := p.statement
	s.Expr = clone(s.Expr)
	if p.remainder, err = prompatch.NewStatementQuery(p.ctx, worker, data, p.opts, s); err != nil {
		return &promql.Result{Err: err}
	}
	defer prompatch.Interruptible(p.ctx, p.remainder)()
	result := p.remainder.Exec(p.ctx)
	p.remainder.Statement().(*parser.EvalStmt).Expr = nil // It refers to the series.
	// The worker may name an earlier phase than the query has reached.
	if errors.As(result.Err, new(promql.ErrQueryTimeout)) || errors.As(result.Err, new(promql.ErrQueryCanceled)) {
		result.Err = cmp.Or(eval.ContextError(p.ctx), result.Err)
	}
	return result
}

// heapCheckInterval is a time in which the engine allocates a few megabytes at most.
const heapCheckInterval = 2 * time.Millisecond

// checkpoint runs before each series and each step that an engine evaluates. It checks the heap,
// because the sample limit misses some memory, such as the labels that count_values creates.
func (p *plan) checkpoint(ctx context.Context) {
	p.task.Yield(ctx)
	if time.Since(p.heapChecked) >= heapCheckInterval {
		p.engine.opts.Budget.CheckHeap()
		p.heapChecked = time.Now()
	}
}

// replayingQuerier returns the selections of a plan, in the order in which the engine asks for them.
type replayingQuerier struct {
	storage.Querier
	plan      *plan
	remaining []*selection
}

// Select implements storage.Querier.
func (q *replayingQuerier) Select(_ context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	if len(q.remaining) == 0 {
		return q.plan.selectForInfo(sorted, h, ms)
	}
	s := q.remaining[0]
	q.remaining = q.remaining[1:]
	return s.replay()
}

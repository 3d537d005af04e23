// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
	"github.com/deucaliondb/deucalion/internal/query/stream"
)

// plan is one execution of a query. Its steps are:
//
//  1. Load the selected series, once.
//  2. Estimate the memory of streaming, and reserve it.
//  3. Stream as much of the expression as possible.
//  4. Estimate the memory that the engine needs for the rest, choose batches if it does not fit,
//     and reserve it.
//  5. Let the engine evaluate the rest.
//
// Most queries end after step 3. Those that cannot be streamed skip steps 2 and 3. With the
// result cache (cached.go), the steps apply to each part of the range that is not cached.
type plan struct {
	*query
	model
	yielder
	read    *admission.Read
	storage storage.Querier

	statement parser.EvalStmt // what remains to be evaluated
	grid      grid
	ordered   []*selection // the selectors of statement, in the order of the engine's calls of Select

	streams    bool
	maxWorkers int
	batchSteps int64 // 0 if all steps are evaluated at once
	reserved   int64 // bytes reserved for the evaluation, without the selected series
	// fixedBytes is the part of reserved that the current step uses without reporting it to grow.
	fixedBytes int64
	replaced   *prompatch.ReplacedExpression // nil if Prometheus's engine evaluates the query itself
	err        error                         // from prepare

	cached *cachedPlan // nil if the query bypasses the result cache
	order  uint64      // see stream.Result.Order
}

func newPlan(ctx context.Context, q *query, read *admission.Read, s parser.EvalStmt) *plan {
	p := &plan{
		query: q, yielder: yielder{ctx, scheduler.FromContext(ctx)}, read: read, statement: s,
		model: model{defaultStep: q.engine.engineOpts.NoStepSubqueryIntervalFn},
		grid:  grid{1, float64(s.Interval.Milliseconds())},
	}
	if s.Interval > 0 {
		p.grid.steps += float64(s.End.Sub(s.Start) / s.Interval)
	}
	p.findSelectors()
	return p
}

// release drops the series, which the syntax tree refers to for as long as the query exists.
func (p *plan) release() {
	for _, s := range p.selections {
		*s = selection{}
	}
}

// start runs when the engine has selected all series, and before it evaluates anything.
func (p *plan) start() {
	if p.err = p.prepare(); p.err != nil {
		p.replaced = prompatch.ReplaceExpression(p.Query, func() *promql.Result { return &promql.Result{Err: p.err} })
	} else if p.streams || p.batchSteps > 0 {
		p.replaced = prompatch.ReplaceExpression(p.Query, p.evaluate)
	}
}

// prepare loads the series and makes the first reservation. That includes the memory that later
// steps may need, because reads that wait while they hold memory can deadlock.
func (p *plan) prepare() error {
	defer p.read.ReleaseTurn()
	defer p.engine.opts.Cache.Shrink()
	meter := p.read.NewMeter(p.ctx)
	for _, s := range p.ordered {
		if err := s.load(&p.yielder, meter); err != nil {
			return err
		}
	}
	available := float64(p.read.Available() - meter.Pending())

	result, needed, later := p.chooseStreaming(available)
	if !p.streams {
		result, needed = p.chooseBatches(available)
	}
	if !p.read.IsRule() {
		later = max(later, responseBytes(result)-needed)
	}
	// The later need may turn out much lower, so it must not cause a rejection.
	p.reserved = toBytes(needed)
	return meter.Finish(p.reserved, toBytes(later))
}

// chooseStreaming decides whether the query is streamed, and by how many goroutines at most. If it
// is, the results are its predicted value, and the memory for streaming and for the later steps.
func (p *plan) chooseStreaming(available float64) (result matrix, needed, later float64) {
	if !p.mayStream() {
		return matrix{}, 0, 0
	}
	var s streaming
	p.maxWorkers = p.engine.scheduler.Slots()
	for result = p.estimate(&s); s.buffers > available/4 && p.maxWorkers > 1; result = p.estimate(&s) {
		p.maxWorkers /= 2
	}
	needed, later = s.bytes(), result.peak
	if !s.ended { // The engine's slices have room for all steps.
		result.bytes = result.series*seriesBytes + result.points*(floatBytes+result.histogramBytes)
		later = result.bytes
	}
	// The engine copies the streamed operands, so it may need less memory by itself.
	if needed > available || s.ended && needed+later > available && p.estimate(nil).peak < needed+later {
		return matrix{}, 0, 0
	}
	p.streams, p.fixedBytes = true, toBytes(s.buffers)
	return result, needed, later + s.tables/4 // The tables are estimated from a sample.
}

// maxStreamedNodes limits the size of a streamed expression, because the time to analyze it grows
// faster than its depth.
const maxStreamedNodes = 256

func (p *plan) mayStream() bool {
	nodes := 0
	tooLarge := contains(p.statement.Expr, func(parser.Node) bool { nodes++; return nodes > maxStreamedNodes })
	isUnshared := func(s *selection) bool { return !s.shared }
	return p.mayTakeOver() && !tooLarge && p.statement.Expr.Type() != parser.ValueTypeMatrix &&
		!slices.ContainsFunc(p.ordered, isUnshared) && !p.engine.opts.NoFastPaths && !p.engine.engineOpts.EnableDelayedNameRemoval
}

// mayTakeOver reports whether the planner can evaluate the query in place of the engine. Only the
// engine counts query costs, reports storage errors, and knows its results for extreme times.
func (p *plan) mayTakeOver() bool {
	s := &p.statement
	isExact := func(t time.Time) bool { return t.UnixNano()/1e6 == t.UnixMilli() }
	hasSteps := s.Interval == 0 && s.Start.Equal(s.End) || s.Interval >= time.Millisecond && !s.End.Before(s.Start)
	hasFailed := func(s *selection) bool { return s.set.Err() != nil }
	return len(p.ordered) > 0 && hasSteps && isExact(s.Start) && isExact(s.End) &&
		!p.engine.engineOpts.EnableQueryCost && !slices.ContainsFunc(p.ordered, hasFailed)
}

// evaluate runs in place of the engine's evaluation.
func (p *plan) evaluate() *promql.Result {
	var warnings annotations.Annotations
	if p.streams {
		p.method = Streamed
		defer p.clampSamples()
		streamed, err := p.stream()
		if err != nil || streamed.Value != nil {
			return &promql.Result{Value: streamed.Value, Warnings: streamed.Warnings, Err: err}
		}
		if err := p.prepareRemainder(streamed); err != nil {
			return &promql.Result{Err: err}
		}
		warnings = streamed.Warnings
	}
	var result *promql.Result
	if p.batchSteps > 0 {
		p.method, result = Batched, p.runBatches()
	} else {
		p.remainder, result = p.runWorker(p.statement)
	}
	if result.Err == nil {
		result.Warnings = warnings.Merge(result.Warnings)
	}
	return result
}

// clampSamples keeps the statistics from being negative, which would make the engine's counters
// panic. Streaming subtracts the samples of its operands, and a query can fail before it reads them.
func (p *plan) clampSamples() {
	s := p.Stats().Samples
	s.TotalSamples, s.SamplesRead, s.TotalSeries = max(s.TotalSamples, 0), max(s.SamplesRead, 0), max(s.TotalSeries, 0)
}

func (p *plan) stream() (stream.Result, error) {
	o := stream.Options{
		Engine: p.engineOptions(), MaxWorkers: p.maxWorkers, Reserve: p.grow,
		TrackOrder: p.cached != nil && p.cached.ordering == orderDependsOnGroups,
		Selected: func(v *parser.VectorSelector) ([]storage.Series, annotations.Annotations) {
			return p.selections[v].series, p.selections[v].set.Warnings()
		},
	}
	p.cloneStatement()
	result, err := stream.Evaluate(p.ctx, &p.statement, o)
	stream.AddSamples(p.Stats().Samples, result.Samples)
	p.order = result.Order
	return result, err
}

// prepareRemainder reserves the memory for the part of the expression that has not been streamed.
func (p *plan) prepareRemainder(streamed stream.Result) error {
	if p.method = PartlyStreamed; len(streamed.Operands) == 0 {
		p.method = ByEngine
	}
	var operandBytes int64
	for v, operand := range streamed.Operands {
		p.selections[v] = operandSelection(v, operand)
		operandBytes += operand.Bytes
	}
	p.findSelectors()
	_, needed := p.chooseBatches(float64(p.read.Available() + p.reserved - operandBytes))
	p.fixedBytes = operandBytes + toBytes(needed)
	return p.grow(0)
}

// grow makes sure that the reservation covers bytes in addition to fixedBytes.
func (p *plan) grow(bytes int64) error {
	more := p.fixedBytes + bytes - p.reserved
	if more <= 0 {
		return nil
	}
	p.reserved += more
	defer p.engine.opts.Cache.Shrink()
	return admission.Reserve(p.ctx, more)
}

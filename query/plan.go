// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/query/eval"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// plan is one execution of a query. Its steps are:
//
//  1. Load the selected series, once, and reserve a coarse lower bound for the evaluation.
//  2. Stream as much of the expression as possible. The reservation grows as streaming allocates.
//  3. Let the engine evaluate the rest, with a sample limit that follows from the reservation.
//
// Most queries end after step 2. If the reservation cannot grow, the plan drops its intermediate
// results, waits for more memory, and returns to step 2. With the result cache (cached.go), the
// steps apply to each part of the range that is not cached.
//
// The plan does not call these steps from top to bottom. It runs Prometheus's engine on the whole
// query, and the engine calls back: it makes one Select for each selector before it evaluates
// anything. selectingQuerier (querier.go) passes those on to the storage. The last one runs step 1, and
// replaces the engine's expression with a call of plan.evaluate. That runs step 2, and starts a second
// query of the engine for step 3. The engine thus computes every time range and offset itself, and
// builds the result, so that both are identical to its own.
type plan struct {
	*query
	ctx     context.Context
	task    *cpu.Task
	read    *readbudget.Read
	storage storage.Querier

	statement  parser.EvalStmt // what remains to be evaluated
	selections map[*parser.VectorSelector]*selection
	ordered    []*selection // the selectors of statement, in the order of the engine's calls of Select

	maxWorkers int                           // goroutines for streaming; 0 if the query is not streamed
	replaced   *prompatch.ReplacedExpression // nil if Prometheus's engine evaluates the query itself

	selectedBytes  int64 // reserved for the selected series
	reserved       int64 // bytes reserved for the evaluation
	streamingBytes int64 // the part of reserved that streaming uses without reporting it
	exceededLimit  int   // the highest sample limit that was too low for the engine
	hasWaited      bool  // see awaitMemory
	heapChecked    time.Time

	cached *cachedPlan // nil if the query bypasses the result cache
	order  eval.Order
}

func newPlan(ctx context.Context, q *query, read *readbudget.Read, s parser.EvalStmt) *plan {
	p := &plan{query: q, ctx: ctx, task: cpu.TaskFromContext(ctx), read: read, statement: s, heapChecked: time.Now()}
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
	p.err = p.prepare()
	if p.err != nil {
		p.replaced = prompatch.ReplaceExpression(p.Query, func() *promql.Result { return &promql.Result{Err: p.err} })
	} else if p.mayTakeOver() {
		p.replaced = prompatch.ReplaceExpression(p.Query, p.evaluate)
	}
}

// prepare loads the series and makes the first reservation.
func (p *plan) prepare() error {
	defer p.read.ReleaseTurn()
	defer p.engine.opts.Cache.Shrink()
	meter := p.read.NewMeter(p.ctx)
	for _, s := range p.ordered {
		if err := s.load(p, meter); err != nil {
			return err
		}
	}
	var claim readbudget.Claim
	switch d := p.dimensions(!p.mayTakeOver()); {
	case !p.mayTakeOver(): // No sample limit applies, so only checkpoint can stop the engine.
		claim = readbudget.Claim{Bytes: d.engineBytes(), Optional: toBytes(p.initialSampleBytes(d))}
		claim.Bytes += toBytes(d.subquerySteps * subqueryStepBytes)
		if d.fixesTime {
			claim.Bytes += toBytes(d.points * engineSampleBytes)
		}
	case p.mayStream():
		p.chooseWorkers(d)
		claim.Bytes = p.streamingBytes
	}
	if !p.read.IsRule() { // Waiting queries keep their series, which must not fill the budget.
		claim.Optional += 2 * p.selectedBytes
	}
	err := meter.Finish(&claim)
	p.reserved = claim.Bytes
	return err
}

// chooseWorkers sets the number of goroutines for streaming, unless even one would not fit.
func (p *plan) chooseWorkers(d *dimensions) {
	workers, available := p.engine.scheduler.Slots(), p.read.Available()
	for workers > 1 && d.streamingBytes(workers) > available/4 {
		workers /= 2
	}
	if bytes := d.streamingBytes(workers); bytes <= available {
		p.maxWorkers, p.streamingBytes = workers, bytes
	}
}

// maxStreamedNodes limits the size of a streamed expression, because the time to analyze it grows
// faster than its depth.
const maxStreamedNodes = 256

func (p *plan) mayStream() bool {
	nodes := 0
	tooLarge := contains(p.statement.Expr, func(parser.Node) bool { nodes++; return nodes > maxStreamedNodes })
	needsEngine := func(s *selection) bool { return !s.shared || s.set.Err() != nil }
	return !tooLarge && p.statement.Expr.Type() != parser.ValueTypeMatrix &&
		!slices.ContainsFunc(p.ordered, needsEngine) && !p.engine.opts.NoFastPaths && !p.engine.engineOpts.EnableDelayedNameRemoval
}

// mayTakeOver reports whether the planner can evaluate the query in place of the engine. Only the
// engine counts query costs and knows its results for extreme times.
func (p *plan) mayTakeOver() bool {
	s := &p.statement
	isExact := func(t time.Time) bool { return t.UnixNano()/1e6 == t.UnixMilli() }
	hasSteps := s.Interval == 0 && s.Start.Equal(s.End) || s.Interval >= time.Millisecond && !s.End.Before(s.Start)
	return len(p.ordered) > 0 && hasSteps && isExact(s.Start) && isExact(s.End) && !p.engine.engineOpts.EnableQueryCost
}

// evaluate runs in place of the engine's evaluation.
func (p *plan) evaluate() *promql.Result {
	for {
		result, streamed := p.attempt()
		if result.Err == nil && !p.read.IsRule() {
			response := valueBytes(result.Value) + JSONBytes(result.Value)
			result.Err = p.grow(response-p.selectedBytes, 0) // The series are released first.
		}
		shortage, isShort := errors.AsType[*shortageError](result.Err)
		if !isShort {
			p.addSamples(streamed)
			return result
		}
		p.remainder = nil
		// The engine copies streamed operands and reuses buffers, so it may need less by itself.
		if result.Value == nil && p.method != ByEngine && shortage.needed-p.reserved > p.read.MaxAvailable() {
			p.maxWorkers, p.exceededLimit = 0, 0
		} else if p.err = p.awaitMemory(shortage); p.err != nil {
			return &promql.Result{Err: p.err}
		}
	}
}

// attempt evaluates the statement without waiting for memory. It also returns the statistics of
// streaming, if any.
func (p *plan) attempt() (*promql.Result, *stats.QuerySamples) {
	if p.method, p.remainder = ByEngine, nil; p.maxWorkers > 0 {
		result, streamed := p.attemptStreaming()
		if !errors.Is(result.Err, eval.ErrAbandoned) {
			return result, streamed
		}
		p.method, p.maxWorkers = ByEngine, 0
	}
	return p.evaluateRemainder(0), nil
}

func (p *plan) attemptStreaming() (*promql.Result, *stats.QuerySamples) {
	if p.scratch != nil { // It refers to all columns, which must not outlive their reservation.
		defer p.scratch.Reset()
	}
	expr, ordered := p.statement.Expr, p.ordered
	defer func() { p.statement.Expr, p.ordered = expr, ordered }()
	streamed, err := p.stream()
	if err != nil || streamed.Value != nil {
		p.method = Streamed
		return &promql.Result{Value: streamed.Value, Warnings: streamed.Warnings, Err: err}, streamed.Samples
	}
	var operandBytes int64
	for v, operand := range streamed.Operands {
		p.method, p.selections[v] = PartlyStreamed, operandSelection(v, operand)
		operandBytes += operand.Bytes
	}
	p.findSelectors()
	result := p.evaluateRemainder(operandBytes)
	for v := range streamed.Operands {
		*p.selections[v] = selection{}
	}
	if result.Err == nil {
		result.Warnings = streamed.Warnings.Merge(result.Warnings)
	}
	return result, streamed.Samples
}

// addSamples adds the statistics of the last attempt to those of the query.
func (p *plan) addSamples(streamed *stats.QuerySamples) {
	s := p.Stats().Samples
	if streamed != nil {
		eval.AddSamples(s, streamed)
	}
	if p.remainder != nil {
		eval.AddSamples(s, p.remainder.Stats().Samples)
	}
	// Streaming subtracts the samples of its operands, and the engine can fail before it reads them.
	// A negative number would make the engine's counters panic.
	s.TotalSamples, s.SamplesRead, s.TotalSeries = max(s.TotalSamples, 0), max(s.SamplesRead, 0), max(s.TotalSeries, 0)
}

func (p *plan) stream() (eval.Result, error) {
	o := eval.Options{
		Engine: p.engineOptions(), MaxWorkers: p.maxWorkers, Reserve: p.growStreaming, Scratch: p.scratch,
		TrackOrder: p.cached != nil && p.cached.reordered,
		Selected: func(v *parser.VectorSelector) ([]storage.Series, annotations.Annotations) {
			return p.selections[v].series, p.selections[v].set.Warnings()
		},
		Select: func(h *storage.SelectHints, ms []*labels.Matcher) storage.SeriesSet {
			return p.selectForInfo(false, h, ms)
		},
	}
	p.cloneStatement()
	result, err := eval.Evaluate(p.ctx, &p.statement, o)
	p.order = result.Order
	if o.TrackOrder && result.Value == nil && aggregatesReordered(p.statement.Expr) { // The engine aggregates.
		p.order = eval.UnknownOrder
	}
	return result, err
}

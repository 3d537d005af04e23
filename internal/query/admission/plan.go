// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
)

// plan reserves the memory for one evaluation of a PromQL query. The engine calls Select for all
// selectors before it evaluates anything. At the last call, the plan loads the series and reserves
// the predicted peak, so the query waits only once and before it has allocated much.
//
// Most queries are charged a cheap upper bound, with a point at every step of every series. If that
// bound is large, the plan measures the selected data and chooses how to evaluate the query:
//
//   - If most steps have no point, point slices grow on demand instead of being preallocated.
//   - If the query still needs much of the budget, its steps are evaluated in batches.
type plan struct {
	model
	read      *Read
	statement parser.EvalStmt // a copy, because splitting replaces the expression
	grid      grid
	// cancel stops the evaluation before it starts. Failing the series sets is not enough, because
	// the engine may evaluate other nodes before the first selector.
	cancel context.CancelFunc

	ordered           []*selection // in the order of the engine's calls to Select
	selected          int          // number of those calls so far
	admitted          bool
	needsOlderSamples bool // A selector needs more than the latest sample at each step.

	streams           bool // See split.Query.Streams.
	canBatch, batched bool
	batchSteps        int64
	workingBytes      int64 // the read's reservation without the results of batches

	restoreSlices func() // undoes prompatch.GrowPointSlices; may be nil
	err           error  // why the evaluation was canceled
}

// errNeedsBatches cancels an evaluation that should be repeated in batches.
var errNeedsBatches = errors.New("query is restarted to evaluate it with less memory")

func newPlan(r *Read, s *parser.EvalStmt, defaultStep func(int64) int64) *plan {
	p := &plan{
		model: model{selections: map[*parser.VectorSelector]*selection{}, defaultStep: defaultStep, workers: 1},
		read:  r, statement: *s, grid: grid{1, float64(s.Interval.Milliseconds())},
	}
	if s.Interval > 0 {
		p.grid.steps += float64(s.End.Sub(s.Start) / s.Interval)
	}
	parser.Inspect(s.Expr, func(n parser.Node, path []parser.Node) error {
		v, ok := n.(*parser.VectorSelector)
		if !ok {
			return nil
		}
		// If histogram buckets are skipped, the previous sample is needed to detect counter resets.
		p.needsOlderSamples = p.needsOlderSamples || v.Smoothed || v.Anchored || v.SkipHistogramBuckets
		x := &selection{SeriesSet: storage.EmptySeriesSet(), selector: v}
		if len(path) > 0 {
			call, ok := path[len(path)-1].(*parser.Call)
			x.unused = ok && call.Func.Name == "info" && call.Args[0] != n
		}
		p.selections[v], p.ordered = x, append(p.ordered, x)
		return nil
	})
	return p
}

// latestOnly reports whether the selector needs only the latest sample of each series.
func (p *plan) latestOnly(h *storage.SelectHints) bool {
	return p != nil && !p.needsOlderSamples && h != nil && h.Step == 0 && h.Range == 0
}

// exec runs the evaluation that the plan is for.
func (p *plan) exec(ctx context.Context, run func(context.Context) *promql.Result) *promql.Result {
	ctx, p.cancel = context.WithCancel(ctx)
	p.read.plan = p
	defer func() {
		p.read.plan = nil
		p.cancel()
		if p.restoreSlices != nil {
			p.restoreSlices()
		}
		for _, s := range p.ordered {
			s.series = nil // The engine's syntax tree refers to s for as long as the query exists.
		}
	}()
	if len(p.ordered) == 0 {
		p.admit(ctx)
	}
	result := run(ctx)
	if result.Err == nil {
		return result
	}
	// The engine reports only that the query was canceled.
	if err := p.read.Err(); err != nil {
		result.Err = err
	} else if _, rejected := errors.AsType[*Error](p.err); rejected || errors.Is(p.err, errNeedsBatches) {
		result.Err = p.err
	}
	return result
}

// add registers the result of a call to Select, and returns the series set for the engine.
func (p *plan) add(ctx context.Context, h *storage.SelectHints, set storage.SeriesSet) storage.SeriesSet {
	if p.admitted { // The function info selects series during the evaluation.
		perSeries := selectedSeriesBytes + operandSeriesBytes + int64(min(p.grid.steps, maxPreallocated))*floatBytes
		return &meteredSet[storage.Series]{SeriesSet: set, meter: meter{Footprint: Footprint{Series: perSeries, Label: 2}, ctx: ctx, read: p.read}}
	}
	s := p.ordered[p.selected]
	s.SeriesSet, s.hints, s.yielder = set, *h, yielder{ctx, scheduler.FromContext(ctx)}
	s.admit = func() { p.admit(ctx) }
	if p.selected++; p.selected == len(p.ordered) {
		p.admit(ctx)
	}
	return s
}

// admit reserves the memory for the evaluation, or cancels it. Only the first call has an effect.
func (p *plan) admit(ctx context.Context) {
	if p.admitted {
		return
	}
	p.admitted = true
	defer p.read.releaseTurn()
	if p.err = p.reserve(ctx); p.err == nil {
		return
	}
	for _, s := range p.ordered {
		s.series, s.err = nil, p.err
	}
	if ctx.Err() == nil { // Otherwise the engine must still see a timeout as such.
		p.cancel()
	}
}

func (p *plan) reserve(ctx context.Context) error {
	r := p.read
	m := meter{ctx: ctx, read: r}
	for _, s := range p.ordered {
		if err := s.load(&m); err != nil {
			return err
		}
	}
	capacity := r.budget.capacity()
	available := float64(r.limit(capacity) - r.reservedBytes() - m.pending)
	result, isLarge := p.upperBound(ctx, float64(capacity/largeDivisor))
	peak := result.peak
	if isLarge || p.batched {
		result = p.measure(ctx)
		switch peak = result.peak; {
		case p.batched:
			peak = p.chooseBatchSteps(available / 4)
		case p.canBatch && peak > available/2:
			return errNeedsBatches
		}
		if p.growing {
			p.restoreSlices = prompatch.GrowPointSlices()
		}
	}
	p.workingBytes = r.reservedBytes() + m.pending + toBytes(peak)
	var optional int64
	if !r.rule {
		// Reserve for the response now, because a read that waits while it holds memory can
		// deadlock. The real size may be much lower, so this must not cause a rejection.
		optional = toBytes(max(0, responseBytes(result)-peak))
	}
	return r.reserveIncrement(ctx, claim{m.pending + toBytes(peak), optional})
}

// upperBound returns the result of the query if every series has a point at every step, and reports
// whether its peak exceeds threshold. It reads samples only if histograms could change the answer.
func (p *plan) upperBound(ctx context.Context, threshold float64) (result matrix, exceeds bool) {
	const maxHistogramExpansion = 256 // size of a wide histogram relative to a float sample
	if result = p.predict(); result.peak <= threshold && result.peak*maxHistogramExpansion > threshold {
		for _, s := range p.ordered {
			s.probe(ctx)
		}
		result = p.predict()
	}
	return result, result.peak > threshold
}

// measure fits the model to the selected data, and returns the result of the query.
func (p *plan) measure(ctx context.Context) matrix {
	for _, s := range p.ordered {
		s.measure(ctx, max(p.statement.LookbackDelta, time.Millisecond))
	}
	p.groupCounts = map[parser.Expr]float64{}
	withPreallocation := p.predict()
	p.growing = true
	// Growing slices costs CPU time, so it must save a good part of the memory.
	if result := p.predict(); result.peak < withPreallocation.peak*3/4 {
		return result
	}
	p.growing = false
	return withPreallocation
}

// predict applies the model to the whole query.
func (p *plan) predict() matrix {
	result := p.eval(p.statement.Expr, p.grid)
	if p.workers > 1 { // The results of the subranges are concatenated, and then copied once more.
		result.peak = max(result.peak, 3*result.bytes)
	} else if p.streams { // The result is copied once.
		result.peak = max(result.peak, 2*result.bytes)
	}
	return result
}

// chooseBatchSteps sets the number of steps per batch so that a batch needs at most target bytes,
// unless smaller batches would save little. It returns the peak of one batch.
func (p *plan) chooseBatchSteps(target float64) (peak float64) {
	g := grid{1, p.grid.intervalMillis}
	target = max(target, 1.25*p.eval(p.statement.Expr, g).peak)
	for g.steps = p.grid.steps; ; g.steps = math.Ceil(g.steps / 2) {
		if peak = p.eval(p.statement.Expr, g).peak; peak <= target || g.steps == 1 {
			p.batchSteps = int64(g.steps)
			return peak
		}
	}
}

// BatchSteps implements split.Batcher.
func (p *plan) BatchSteps() int64 { return p.batchSteps }

// Retain implements split.Batcher.
func (p *plan) Retain(ctx context.Context, result promql.Matrix) error {
	// The engine copies the result once it is complete.
	if more := p.workingBytes + 2*valueBytes(result) - p.read.reservedBytes(); more > 0 {
		p.err = p.read.reserve(ctx, more)
	}
	return p.err
}

// toBytes converts a prediction to a number that can be added to a reservation without overflow.
func toBytes(x float64) int64 { return int64(min(x, 1<<60)) }

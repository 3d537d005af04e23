// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package eval evaluates PromQL one series at a time.
//
// Prometheus's engine builds the whole result of each operator before it starts the next one, and
// passes every sample through several interfaces. This package decodes a series into flat slices,
// and passes it through all functions and operators up to the next aggregation or join. Several
// CPUs can work on different series, but the series are always combined in the engine's order and
// with its arithmetic. So the results are bit-identical, whatever the number of CPUs.
//
// The nodes of an expression are evaluated in the engine's order too, up to the first node that is
// not implemented here or whose input may be an error, such as an ambiguous match. The finished
// operands are left in the syntax tree as selectors, and the engine continues from there. The
// sample limit, the statistics and the annotations are the engine's. Nothing is evaluated twice,
// except in the rare cases that call abandon.
package eval

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Options holds the inputs of an evaluation.
type Options struct {
	// Engine has the limit and the features to follow. Delayed name removal and query costs are not
	// supported.
	Engine promql.EngineOpts
	// MaxWorkers limits the goroutines, each of which has its own buffers.
	MaxWorkers int
	// Selected returns the series of a selector, which must implement seriesutil.SharedSeries.
	Selected func(*parser.VectorSelector) ([]storage.Series, annotations.Annotations)
	// Select asks the storage for further series, as the function info does.
	Select func(*storage.SelectHints, []*labels.Matcher) storage.SeriesSet
	// Reserve is called with the total bytes allocated so far, whenever they have grown notably. An
	// error fails the evaluation. The calls are not concurrent.
	Reserve func(bytes int64) error
	// TrackOrder enables Result.Order.
	TrackOrder bool
	// Scratch holds the groups and columns of small queries. Optional.
	Scratch *seriesutil.Arena
}

// Result is the outcome of an evaluation.
type Result struct {
	// Value is nil if the engine must evaluate the rest of the statement.
	Value parser.Value
	// Operands has the values of the selectors that have replaced parts of the statement. They are
	// valid until Options.Scratch is reset.
	Operands map[*parser.VectorSelector]Operand
	Warnings annotations.Annotations
	// Samples must be added to the engine's statistics, except for the peak, of which the higher
	// one counts. It makes up for the samples of Operands, which the engine will count.
	Samples *stats.QuerySamples
	Order   Order
}

// Operand is the value of a subexpression.
type Operand struct {
	Series []storage.Series
	Bytes  int64 // the memory of all points
}

// evaluator is the state of one evaluation. Only interrupt and allocate are safe for concurrent use.
type evaluator struct {
	Options
	ctx      context.Context
	task     *cpu.Task
	arena    *seriesutil.Arena // may be nil
	scratch  *seriesutil.Arena // Scratch, or nil beyond maxScratchSeries or maxScratchPoints
	lookback time.Duration

	warnings annotations.Annotations
	operands map[*parser.VectorSelector]*table
	// addStatistics has a function for each inner grid, after that for the enclosing one.
	addStatistics []func()
	ignoresValues bool // see evalPresence
	series        int64
	order         orderTracker
	held, peak    int // samples that the engine would hold now, and has held at most

	allocated, reserved atomic.Int64
	reserving           sync.Mutex
}

// failure is the value of a panic that aborts an evaluation.
type failure struct{ err error }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

// ErrAbandoned means that the engine must evaluate the whole original statement.
var ErrAbandoned = errors.New("query cannot be streamed")

// abandon ends an evaluation that the engine cannot continue.
func abandon() { check(ErrAbandoned) }

// Evaluate evaluates as much of s as it can, and modifies s.Expr accordingly.
func Evaluate(ctx context.Context, s *parser.EvalStmt, o Options) (r Result, err error) {
	e := &evaluator{
		Options: o, ctx: ctx, task: cpu.TaskFromContext(ctx), arena: seriesutil.ArenaFromContext(ctx), lookback: s.LookbackDelta,
		operands: map[*parser.VectorSelector]*table{}, scratch: o.Scratch,
	}
	g := newGrid(s.Start.UnixMilli(), s.End.UnixMilli(), max(s.Interval.Milliseconds(), 1), o.Engine.EnablePerStepStats)
	defer func() {
		switch cause := recover().(type) {
		case nil:
			r.Warnings, r.Order = e.warnings, e.order.Order
		case failure:
			err = cause.err
		default:
			panic(cause)
		}
		r.Samples = e.statistics(g)
	}()
	switch v := e.eval(&s.Expr, g); {
	case v == nil:
		r.Operands = e.handOver()
	case s.Interval == 0:
		r.Value = e.instantResult(v)
	default:
		r.Value = e.rangeResult(v)
	}
	return r, nil
}

// eval returns the vector for the expression in slot. It returns nil if the engine must take over,
// and then no further node may be evaluated.
func (e *evaluator) eval(slot *parser.Expr, g *grid) *vector {
	e.interrupt()
	if !implements(*slot) {
		e.evalOperands(*slot, g)
		return nil
	}
	switch n := (*slot).(type) {
	case *parser.ParenExpr:
		return e.eval(&n.Expr, g)
	case *parser.VectorSelector:
		return e.instantSelector(n, g)
	case *parser.UnaryExpr:
		return e.unary(n, g)
	case *parser.BinaryExpr:
		return e.binary(slot, n, g)
	case *parser.AggregateExpr:
		return e.aggregate(slot, n, g)
	case *parser.Call:
		return e.call(slot, n, g)
	case *parser.StepInvariantExpr:
		return e.invariantVector(n, g)
	}
	return nil
}

// evalOperands evaluates the leading operands of a node that is left to the engine.
func (e *evaluator) evalOperands(n parser.Expr, g *grid) {
	slots := operandSlots(n)
	// The engine reads a selector faster from storage than through a table.
	for len(slots) > 0 && !hasOperator(*slots[len(slots)-1]) {
		slots = slots[:len(slots)-1]
	}
	for _, slot := range slots {
		switch {
		case (*slot).Type() == parser.ValueTypeString:
		case (*slot).Type() == parser.ValueTypeScalar:
			if e.scalar(*slot, g) == nil {
				return
			}
		default:
			v := e.eval(slot, g)
			if v == nil || v.miscounted || e.operand(slot, v) == nil {
				return
			}
		}
	}
}

// interrupt yields to other queries, and aborts the evaluation if its context is done.
func (e *evaluator) interrupt() {
	e.task.Yield(e.ctx)
	check(ContextError(e.ctx))
}

// ContextError returns the engine's error for an evaluation whose context is done, and otherwise
// nil.
func ContextError(ctx context.Context) error {
	const phase = "expression evaluation"
	switch err := ctx.Err(); {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return promql.ErrQueryTimeout(phase)
	}
	return promql.ErrQueryCanceled(phase)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"
)

// Batches are the last resort for a range query that does not fit into memory. The engine evaluates
// one subrange of the steps after the other, so it holds the intermediate results of only one.

// chooseBatches sets the number of steps that the engine evaluates at a time. It returns the
// predicted result, and the memory for one batch.
func (p *plan) chooseBatches(available float64) (result matrix, bytes float64) {
	result = p.estimate(nil)
	if bytes = result.peak; bytes <= available*3/4 || !p.mayBatch() {
		return result, bytes
	}
	// Each batch repeats the range of a subquery, so small batches cost time and save little.
	g := grid{1, p.grid.intervalMillis}
	least := p.eval(p.statement.Expr, g).peak
	target := max(available/3, min(4*least, available*3/4), 1.25*least)
	for g.steps = p.grid.steps; bytes > target && g.steps > 1; {
		g.steps = math.Floor(g.steps * 3 / 4)
		bytes, p.batchSteps = p.eval(p.statement.Expr, g).peak, int64(g.steps)
	}
	p.fixedBytes = toBytes(bytes)
	return result, bytes
}

// mayBatch reports whether batches return the same series as one evaluation.
func (p *plan) mayBatch() bool {
	return p.mayTakeOver() && p.hasIndependentSteps() && !contains(p.statement.Expr, func(n parser.Node) bool {
		a, ok := n.(*parser.AggregateExpr) // The order of the series decides ties.
		return ok && selectsSeries(a) && a.Op != parser.LIMIT_RATIO && !keepsOrder(a.Expr)
	})
}

// hasIndependentSteps reports whether the result at each step is independent of the other steps,
// except through the order of the series.
func (p *plan) hasIndependentSteps() bool {
	if p.Stats().Samples.EnablePerStepStats || p.statement.LookbackDelta < time.Millisecond {
		return false
	}
	return !fixesTimeInSubquery(p.statement.Expr, false) && !contains(p.statement.Expr, func(n parser.Node) bool {
		switch n := n.(type) {
		case *parser.Call:
			return n.Func.Name == "info"
		case *parser.BinaryExpr: // The first step of a series decides whether it loses its name.
			return n.Op == parser.LOR && p.engine.engineOpts.EnableDelayedNameRemoval
		case *parser.AggregateExpr: // Warnings quote the extreme parameter.
			return !isLiteral(n.Param)
		}
		return false
	})
}

// fixesTimeInSubquery reports whether n has the @ modifier on or in a subquery, where the engine
// derives its offset from the first step. inside says whether there is a subquery above n.
func fixesTimeInSubquery(n parser.Node, inside bool) bool {
	switch n := n.(type) {
	case *parser.VectorSelector:
		return inside && n.Timestamp != nil
	case *parser.SubqueryExpr:
		return n.Timestamp != nil || fixesTimeInSubquery(n.Expr, true)
	}
	for child := range parser.ChildrenIter(n) {
		if fixesTimeInSubquery(child, inside) {
			return true
		}
	}
	return false
}

// keepsOrder reports whether the engine returns the series of e in the order of their selection.
// Otherwise the order is random, or depends on which series have points in the range.
func keepsOrder(e parser.Expr) bool {
	return !contains(e, func(n parser.Node) bool {
		switch n := n.(type) {
		case *parser.AggregateExpr, *parser.BinaryExpr:
			return true
		case *parser.Call:
			return n.Type() == parser.ValueTypeVector && !slices.Contains(n.Func.ArgTypes, parser.ValueTypeMatrix)
		}
		return false
	})
}

func isLiteral(e parser.Expr) bool {
	switch e.(type) {
	case nil, *parser.NumberLiteral, *parser.StringLiteral:
		return true
	}
	return false
}

// runBatches evaluates the batches and concatenates their results. The sample limit applies to each
// batch and to the result.
func (p *plan) runBatches() *promql.Result {
	var (
		all      promql.Matrix
		warnings annotations.Annotations
	)
	samples, step, end := p.Stats().Samples, p.statement.Interval.Milliseconds(), p.statement.End.UnixMilli()
	seriesBefore := samples.TotalSeries
	for start := p.statement.Start.UnixMilli(); start <= end; start += p.batchSteps * step {
		s := p.statement
		// Ending just before the next batch makes even a single step a range for the engine.
		s.Expr, s.Start, s.End = clone(s.Expr), time.UnixMilli(start), time.UnixMilli(min(end, start+p.batchSteps*step-1))
		samples.TotalSeries = seriesBefore
		q, result := p.runWorker(s)
		if result.Err != nil {
			return result
		}
		all = concat(all, result.Value.(promql.Matrix))
		warnings.Merge(result.Warnings)
		q.Close()
		if samples.UpdatePeak(all.TotalSamples()); samples.PeakSamples > p.engine.engineOpts.MaxSamples {
			return &promql.Result{Err: promql.ErrTooManySamples("query execution")}
		}
		if err := p.grow(valueBytes(all)); err != nil {
			return &promql.Result{Err: err}
		}
	}
	return &promql.Result{Value: all, Warnings: warnings}
}

// concat appends copies of the points of b to the same series in a. Both must be sorted by labels.
func concat(a, b promql.Matrix) promql.Matrix {
	out := make(promql.Matrix, 0, max(len(a), len(b)))
	for _, next := range b {
		for len(a) > 0 && labels.Compare(a[0].Metric, next.Metric) < 0 {
			out, a = append(out, a[0]), a[1:]
		}
		s := promql.Series{Metric: next.Metric}
		if len(a) > 0 && labels.Equal(a[0].Metric, next.Metric) {
			s, a = a[0], a[1:]
		}
		s.Floats, s.Histograms = append(s.Floats, next.Floats...), append(s.Histograms, next.Histograms...)
		out = append(out, s)
	}
	return append(out, a...)
}

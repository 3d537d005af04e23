// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"context"
	"math"
	"sort"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// absent marks the steps of a column that have no point. It is a signaling NaN, so no arithmetic
// produces it.
var absent = math.Float64frombits(value.StaleNaN)

func isAbsent(v float64) bool { return value.IsStaleNaN(v) }

func blank(column []float64) {
	for i := range column {
		column[i] = absent
	}
}

func countPoints(column []float64) (n int) {
	for _, v := range column {
		if !isAbsent(v) {
			n++
		}
	}
	return n
}

// Run evaluates a plan for a range of steps. It is not safe for concurrent use.
type Run struct {
	// Warnings holds the annotations that the engine would have added.
	Warnings annotations.Annotations
	// TotalSamples and SamplesRead must be added to the engine's statistics of the same name.
	TotalSamples, SamplesRead int64

	ctx         context.Context
	plan        *Plan
	first, step int64 // In milliseconds.
	steps       int
	err         error

	held, maxSamples int // See PeakSamples.
	// orders holds aggregation.firstWithPoints for the aggregations in Plan.ordered.
	orders map[parser.Expr][]int
}

// Start returns a run for the steps from start to end. It fails with ErrUnsupported once the engine
// might have exceeded maxSamples.
func (p *Plan) Start(ctx context.Context, start, end time.Time, maxSamples int) *Run {
	r := &Run{ctx: ctx, plan: p, first: start.UnixMilli(), step: p.step.Milliseconds(), maxSamples: maxSamples}
	r.orders = map[parser.Expr][]int{}
	r.steps = int((end.UnixMilli()-r.first)/r.step) + 1
	return r
}

// PeakSamples returns an upper bound on the samples that the engine would have held for the parts
// in the plan: the results of all operators, and the largest window of each selector.
func (r *Run) PeakSamples() int { return r.held }

// Err returns the reason why the run has failed, or nil.
func (r *Run) Err() error { return r.err }

func (r *Run) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

// hold accounts for an output series with n points. An operator of the engine also copies one point
// of each input series per step.
func (r *Run) hold(n int) {
	if r.held += n + min(n, 1); r.held > r.maxSamples {
		r.fail(ErrUnsupported)
	}
}

func (r *Run) newColumn() []float64 { return make([]float64, r.steps) }

// Matrix returns the result of a plan that covers the entire expression, sorted by labels.
func (r *Run) Matrix() (promql.Matrix, error) {
	var out promql.Matrix
	eval, column := r.plan.whole.start(r), r.newColumn()
	for i, ls := range r.plan.whole.labels {
		if eval(i, column); r.err != nil {
			return nil, r.err
		}
		points := make([]promql.FPoint, 0, countPoints(column))
		for k, v := range column {
			if !isAbsent(v) {
				points = append(points, promql.FPoint{T: r.first + int64(k)*r.step, F: v})
			}
		}
		if len(points) > 0 {
			out = append(out, promql.Series{Metric: ls, Floats: points})
		}
	}
	sort.Sort(out)
	return out, nil
}

// Rewrite replaces the parts of the plan with selectors in s, which must have been parsed from the
// same query as the plan. It returns the series that the engine must be given for each selector of
// the new expression. They are evaluated as the engine reads them.
func (r *Run) Rewrite(s *parser.EvalStmt) (selected [][]storage.Series) {
	replaced := map[*parser.VectorSelector]*node{}
	walk(&s.Expr, func(e *parser.Expr) bool {
		n := r.plan.parts[(*e).PositionRange()]
		if n != nil {
			v := &parser.VectorSelector{PosRange: (*e).PositionRange()} // Warnings quote the position.
			*e, replaced[v] = v, n
		}
		return n == nil
	})
	parser.Inspect(s.Expr, func(n parser.Node, _ []parser.Node) error {
		if v, ok := n.(*parser.VectorSelector); ok && replaced[v] != nil {
			selected = append(selected, r.seriesOf(replaced[v]))
		} else if ok {
			selected = append(selected, r.plan.selected[v.PosRange])
		}
		return nil
	})
	return selected
}

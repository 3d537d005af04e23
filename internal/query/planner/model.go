// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"math"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

// model predicts the heap that Prometheus's engine needs to evaluate an expression over the selected
// series. The engine evaluates one node at a time for all steps, and holds the results of a node's
// arguments until the node's own result is complete.
//
// Where the result depends on sample values, as with comparisons, the model assumes that nothing is
// filtered out. It computes with floats, because products of steps and series can overflow.
// TestChargeFollowsHeap compares it with the engine.
type model struct {
	selections map[*parser.VectorSelector]*selection
	// defaultStep returns the step of a subquery that has none.
	defaultStep func(rangeMillis int64) int64
	// groupCounts caches the results of groups. It is nil until the selections are measured.
	groupCounts map[parser.Expr]float64
	// streaming, if not nil, receives each node.
	streaming *streaming
}

// grid holds the times at which an expression is evaluated.
type grid struct{ steps, intervalMillis float64 }

// matrix describes the result of an expression.
type matrix struct {
	series, points float64
	labelBytes     float64 // per series
	histogramBytes float64 // per point
	bytes          float64 // held by the result
	peak           float64 // held at once while the result is computed

	// The label that a function has set last.
	newLabel      string
	newValueBytes float64
}

// Sizes of the engine's structures, in bytes.
const (
	floatBytes  = 16 // a promql.FPoint
	seriesBytes = 72 // a promql.Series
	// Per input series of an operator or function: a copy of the series, a sample in the vector of
	// each step, and a slot in the output vector and in the index of output series.
	operandSeriesBytes = 300
	signatureBytes     = 64  // per input series of a join, without its labels
	groupBytes         = 250 // per group of an aggregation, without its labels
	subqueryStepBytes  = 16  // the statistics of each step of a subquery
	// histogramHeaderBytes is the size of a histogram without buckets.
	histogramHeaderBytes = 176
	// windowCopies is how often the samples in the range of a function are in memory: in a ring
	// buffer and in a slice, both of which grow.
	windowCopies = 4

	// maxPreallocated is the largest number of points for which the engine allocates a new slice.
	maxPreallocated = 5000
)

// histogramFunctions are the functions over range vectors that return histograms.
var histogramFunctions = []string{
	"rate", "irate", "increase", "delta", "idelta", "sum_over_time", "avg_over_time", "first_over_time", "last_over_time",
}

// eval returns the result of e, which may be nil.
func (m *model) eval(e parser.Expr, g grid) matrix {
	if _, isParen := e.(*parser.ParenExpr); e == nil || isParen || m.streaming == nil {
		return m.result(e, g)
	}
	return m.streaming.visit(e, g, m.result)
}

func (m *model) result(e parser.Expr, g grid) matrix {
	switch e := e.(type) {
	case *parser.VectorSelector:
		return m.allocate(m.selected(e, g), g, packed)
	case *parser.MatrixSelector: // The raw samples are the result of an instant query.
		s := m.selections[e.VectorSelector.(*parser.VectorSelector)]
		out := m.selected(s.selector, g)
		out.points = out.series * s.meanWindow
		return after(m.allocate(out, grid{steps: s.maxWindow}, grown), windowBytes(s.maxWindow, out))
	case *parser.SubqueryExpr:
		inner := m.subqueryGrid(e, g)
		out := m.eval(e.Expr, inner)
		out.peak += inner.steps * subqueryStepBytes
		return out
	case *parser.StepInvariantExpr:
		in := m.eval(e.Expr, grid{steps: 1})
		if g.steps == 1 || e.Type() == parser.ValueTypeMatrix {
			return in
		}
		out := in
		out.points, out.histogramBytes = in.series*g.steps, 0 // The copies share one histogram.
		out = after(m.allocate(out, g, grown), 0, in)
		out.histogramBytes = in.histogramBytes
		return out
	case *parser.ParenExpr:
		return m.eval(e.Expr, g)
	case *parser.UnaryExpr:
		return m.eval(e.Expr, g)
	case *parser.NumberLiteral:
		return m.allocate(matrix{series: 1, points: g.steps}, g, preallocated)
	case *parser.AggregateExpr:
		return m.aggregate(e, g)
	case *parser.BinaryExpr:
		return m.binary(e, g)
	case *parser.Call:
		return m.call(e, g)
	}
	return matrix{}
}

// selected returns the unallocated result of a selector.
func (m *model) selected(e *parser.VectorSelector, g grid) matrix {
	s := m.selections[e]
	n := float64(len(s.series))
	out := matrix{
		series: n, points: min(n*g.steps, s.points),
		labelBytes: float64(s.labelBytes) / max(n, 1), histogramBytes: s.histogramBytes,
	}
	if e.SkipHistogramBuckets {
		out.histogramBytes = min(out.histogramBytes, histogramHeaderBytes)
	}
	return out
}

func (m *model) subqueryGrid(e *parser.SubqueryExpr, outer grid) grid {
	step := e.Step.Milliseconds()
	if e.Step == 0 {
		step = m.defaultStep(e.Range.Milliseconds())
	}
	span, interval := float64(e.Range.Milliseconds()), float64(max(step, 1))
	if e.Timestamp == nil {
		span += (outer.steps - 1) * outer.intervalMillis
	}
	return grid{math.Floor(span/interval) + 1, interval}
}

func (m *model) aggregate(e *parser.AggregateExpr, g grid) matrix {
	param, in := m.eval(e.Param, g), m.eval(e.Expr, g)
	groups := min(in.series, 1)
	if e.Without || len(e.Grouping) > 0 {
		groups = min(in.series, m.groups(e, e.Expr, groupingOf(e)))
	}
	out := in
	scratch := in.series*(seriesBytes+8) + groups*groupBytes
	switch {
	case e.Op == parser.COUNT_VALUES: // Every point may have a different value.
		out.series, out.histogramBytes = in.points, 0
		scratch = in.series*operandSeriesBytes + out.series*(groupBytes+in.histogramBytes)
	case selectsSeries(e):
		if k, ok := e.Param.(*parser.NumberLiteral); ok && e.Op != parser.LIMIT_RATIO && k.Val >= 1 && groups > 0 {
			out.points = min(in.points, k.Val*groups*g.steps)
			out.series = min(in.series, out.points)
		}
		scratch += in.series * 2 * seriesBytes
	default:
		out.series, out.points = groups, min(in.points, groups*g.steps)
		if !e.Without {
			out.labelBytes = min(in.labelBytes, 48*float64(len(e.Grouping)))
		}
		if e.Op != parser.SUM && e.Op != parser.AVG {
			out.histogramBytes = 0
		}
		scratch += groups * out.labelBytes
	}
	return after(m.allocate(out, g, preallocated), scratch, param, in)
}

func (m *model) binary(e *parser.BinaryExpr, g grid) matrix {
	lhs, rhs := m.eval(e.LHS, g), m.eval(e.RHS, g)
	out := lhs
	scratch := max(lhs.series, rhs.series)*operandSeriesBytes + min(lhs.series, rhs.series)*operandSeriesBytes/2
	switch {
	case e.RHS.Type() == parser.ValueTypeScalar:
	case e.LHS.Type() == parser.ValueTypeScalar:
		out = rhs
	default:
		switch {
		case isUnion(e):
			out.series, out.points = lhs.series+rhs.series, lhs.points+rhs.points
		case e.VectorMatching.Card == parser.CardOneToMany:
			out = rhs
		case e.VectorMatching.Card == parser.CardOneToOne:
			out.points = min(lhs.points, rhs.points)
		}
		out.histogramBytes = max(lhs.histogramBytes, rhs.histogramBytes)
		scratch += max(lhs.series, rhs.series) * (signatureBytes + out.labelBytes)
		if !e.Op.IsSetOperator() { // The labels of the result are cached by those of both operands.
			scratch += out.series * (signatureBytes + 2*out.labelBytes + rhs.labelBytes)
		}
	}
	return after(m.allocate(out, g, preallocated), scratch, lhs, rhs)
}

func (m *model) call(e *parser.Call, g grid) matrix {
	if i := slices.IndexFunc(e.Args, func(arg parser.Expr) bool { return arg.Type() == parser.ValueTypeMatrix }); i >= 0 {
		return m.rangeFunction(e, i, g)
	}
	args := make([]matrix, 0, len(e.Args))
	in := matrix{series: 1, points: g.steps} // The argument that determines the result's series.
	var vector parser.Expr
	for i, arg := range e.Args {
		args = append(args, m.eval(arg, g))
		if arg.Type() == parser.ValueTypeVector && vector == nil {
			in, vector = args[i], arg
		}
	}
	out, scratch := in, in.series*operandSeriesBytes
	out.histogramBytes = 0
	switch e.Func.Name {
	case "label_replace", "label_join": // These change the labels in place.
		in.newLabel, in.newValueBytes = stringOf(e.Args[1]), newValueBytes(e, in)
		in.labelBytes += float64(len(in.newLabel)) + in.newValueBytes
		in.bytes += in.series * in.labelBytes
		in.peak = max(in.peak, in.bytes)
		return in
	case "scalar", "absent":
		out = matrix{series: 1, points: g.steps}
	case "sort", "sort_desc", "sort_by_label", "sort_by_label_desc", "info":
		out.histogramBytes = in.histogramBytes
	case "timestamp", "start_timestamp":
		const iteratorBytes = 3 << 10 // All series are read at once.
		if _, ok := vector.(*parser.VectorSelector); ok {
			scratch += in.series * iteratorBytes
		}
	case "histogram_quantile", "histogram_fraction", "histogram_quantiles":
		out.series = min(in.series, m.groups(e, vector, func(name string) bool { return name != labels.BucketLabel }))
		out.points = in.points * out.series / max(in.series, 1)
		scratch += out.series * (signatureBytes + 2*in.labelBytes)
		if e.Func.Name == "histogram_quantiles" {
			quantiles := float64(len(e.Args) - 2)
			out.series, out.points = out.series*quantiles, out.points*quantiles
		}
	}
	return after(m.allocate(out, g, preallocated), scratch, args...)
}

// newValueBytes returns the size of the value that label_replace or label_join sets in each series.
func newValueBytes(e *parser.Call, in matrix) (bytes float64) {
	const usualValueBytes = 32
	sourceBytes := func(source parser.Expr) float64 {
		if stringOf(source) == in.newLabel {
			return in.newValueBytes
		}
		return usualValueBytes
	}
	text := stringOf(e.Args[2])
	if e.Func.Name == "label_replace" {
		return min(float64(len(text))+float64(strings.Count(text, "$"))*sourceBytes(e.Args[3]), math.MaxUint32)
	}
	for _, source := range e.Args[3:] {
		bytes += float64(len(text)) + sourceBytes(source)
	}
	return min(bytes, math.MaxUint32)
}

// rangeFunction models a call whose argument at the given index is a range vector. The engine reads
// that argument one series at a time.
func (m *model) rangeFunction(e *parser.Call, index int, g grid) matrix {
	var (
		args    []matrix
		out     matrix
		scratch float64
	)
	for i, arg := range e.Args {
		if i != index {
			args = append(args, m.eval(arg, g))
		}
	}
	switch arg := e.Args[index].(type) {
	case *parser.MatrixSelector:
		s := m.selections[arg.VectorSelector.(*parser.VectorSelector)]
		out = m.selected(s.selector, g)
		if s.selector.Timestamp != nil {
			out.points = out.series * g.steps
		}
		scratch = windowBytes(s.maxWindow, out)
	case *parser.SubqueryExpr:
		in, interval := m.eval(arg, g), m.subqueryGrid(arg, g).intervalMillis
		args, out = append(args, in), in
		out.points = in.series * g.steps
		length := float64(arg.Range.Milliseconds())
		scratch = windowBytes(min(length/interval, in.points), in) + in.series*2*seriesBytes
	}
	if !slices.Contains(histogramFunctions, e.Func.Name) {
		out.histogramBytes = 0
	}
	out = after(m.allocate(out, g, packed), scratch, args...)
	if e.Func.Name == "absent_over_time" {
		const foundStepBytes = 32
		return after(m.allocate(matrix{series: 1, points: g.steps}, g, preallocated), g.steps*foundStepBytes, out)
	}
	return out
}

// windowBytes returns the memory for reading a range of samples like those of x.
func windowBytes(samples float64, x matrix) float64 {
	return samples * (windowCopies*floatBytes + 2*x.histogramBytes)
}

// layout is a way in which the engine allocates the points of a series.
type layout int

const (
	preallocated layout = iota // a slice with room for all steps, up to maxPreallocated
	packed                     // the same, but the next series continues in a half-empty slice
	grown                      // a slice that starts small
)

// allocate sets the bytes and the peak of x, whose points are allocated as l says.
func (m *model) allocate(x matrix, g grid, l layout) matrix {
	const (
		sizeClassFactor = 1.07
		// append doubles short slices, and grows long ones by a quarter.
		shortGrowth, longGrowth, longSlice = 1.5, 1.2, 1024
	)
	x.series = min(x.series, math.Ceil(x.points))
	size, mean := min(g.steps, maxPreallocated), x.points/max(x.series, 1)
	var capacity float64
	switch {
	case x.series == 0:
	case mean > maxPreallocated, mean > longSlice && l == grown:
		capacity = x.points * longGrowth
	case l == grown:
		capacity = x.points*shortGrowth + 2*x.series
	case l == packed:
		capacity = math.Ceil(x.series/max(1, math.Ceil(size/mean)-1)) * size * sizeClassFactor
	default:
		capacity = x.series * size * sizeClassFactor
	}
	x.bytes = capacity*floatBytes + x.points*x.histogramBytes + x.series*seriesBytes
	x.peak = x.bytes
	if longest := min(g.steps, x.points); longest > maxPreallocated {
		// While a long slice grows, its two predecessors have not been collected yet.
		x.peak += 2 * longest * floatBytes
	}
	return x
}

// after returns out with the peak of first evaluating args in order, and then computing out with
// the help of scratch bytes.
func after(out matrix, scratch float64, args ...matrix) matrix {
	var held, peak float64
	for _, arg := range args {
		peak = max(peak, held+arg.peak)
		held += arg.bytes
	}
	out.peak = max(peak, held+scratch+out.peak)
	return out
}

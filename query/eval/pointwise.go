// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"
)

// This file has the nodes that compute each point from one point of their operand.

// pointFunction describes a function that returns a float for each float of its first argument, or
// else for each histogram. It ignores the other points.
type pointFunction struct {
	takesHistograms bool
	// float is faster than the engine's implementation. args are the further arguments. Optional.
	float func(args []float64) func(float64) float64
}

var pointFunctions = map[string]pointFunction{
	"abs": plain(math.Abs), "ceil": plain(math.Ceil), "floor": plain(math.Floor), "sqrt": plain(math.Sqrt),
	"exp": plain(math.Exp), "ln": plain(math.Log), "log2": plain(math.Log2), "log10": plain(math.Log10),
	"round":     {float: round},
	"clamp":     {float: func(args []float64) func(float64) float64 { return clamp(args[0], args[1]) }},
	"clamp_min": {float: func(args []float64) func(float64) float64 { return clamp(args[0], math.Inf(1)) }},
	"clamp_max": {float: func(args []float64) func(float64) float64 { return clamp(math.Inf(-1), args[0]) }},

	"sgn": {}, "deg": {}, "rad": {}, "sin": {}, "cos": {}, "tan": {}, "asin": {}, "acos": {}, "atan": {},
	"sinh": {}, "cosh": {}, "tanh": {}, "asinh": {}, "acosh": {}, "atanh": {},
	"minute": {}, "hour": {}, "day_of_week": {}, "day_of_month": {}, "day_of_year": {}, "days_in_month": {}, "month": {}, "year": {},

	"histogram_count": {takesHistograms: true}, "histogram_sum": {takesHistograms: true}, "histogram_avg": {takesHistograms: true},
	"histogram_stddev": {takesHistograms: true}, "histogram_stdvar": {takesHistograms: true},
}

func plain(f func(float64) float64) pointFunction {
	return pointFunction{float: func([]float64) func(float64) float64 { return f }}
}

func round(args []float64) func(float64) float64 {
	inverse := 1 / append(args, 1)[0]
	return func(v float64) float64 { return math.Floor(v*inverse+0.5) / inverse }
}

func clamp(low, high float64) func(float64) float64 {
	return func(v float64) float64 {
		switch {
		case low < v && v < high:
			return v
		case high < low:
			return absent
		}
		return math.Max(low, math.Min(high, v))
	}
}

func (e *evaluator) call(slot *parser.Expr, n *parser.Call, g *grid) *vector {
	switch name := n.Func.Name; {
	case name == "label_replace":
		return e.labelReplace(n, g)
	case name == "label_join":
		return e.labelJoin(n, g)
	case name == "histogram_quantile", name == "histogram_fraction":
		return e.bucketFunction(slot, n, g)
	case name == "absent", name == "absent_over_time":
		return e.absence(slot, n, g)
	case name == "timestamp":
		return e.timestamp(n, g)
	case name == "info":
		return e.info(slot, n, g)
	case name == "vector", len(n.Args) == 0:
		return e.unlabeledVector(slot, n, g)
	case slices.ContainsFunc(n.Args, isRange):
		return e.rangeFunction(n, g)
	}
	before, f := e.held, pointFunctions[n.Func.Name]
	return e.mapPoints(e.dropNames(e.eval(&n.Args[0], g)), before, scalars{trailing: n.Args[1:]}, func(*worker) func(int, *column) {
		if f.float == nil {
			return f.byEngine(n, g)
		}
		apply := f.float(constants(n.Args[1:]))
		return func(_ int, c *column) {
			for i, v := range c.values {
				if !isAbsent(v) {
					c.values[i] = apply(v)
				}
			}
			c.dropHistograms()
		}
	})
}

// scalars describes the scalar operands of a node: those before its vector, which have been
// accounted for, and those after it.
type scalars struct {
	leading  int
	trailing parser.Expressions
}

// mapPoints appends a stage that the engine would evaluate step by step. before is the value of
// e.held before the node's operands were evaluated.
func (e *evaluator) mapPoints(v *vector, before int, s scalars, start func(*worker) func(int, *column)) *vector {
	if v == nil {
		return nil
	}
	var all []*stepCounts
	g := v.grid
	v.miscounted = false
	return v.then(stage{
		start: func(w *worker) func(int, *column) {
			apply, counts := start(w), newStepCounts(g)
			all = append(all, counts)
			return func(i int, c *column) {
				counts.addInput(c)
				apply(i, c)
				counts.addOutput(c)
			}
		},
		finish: func() {
			for _, n := range s.trailing {
				e.holdScalar(n, g)
			}
			e.holdSteps(before, s.leading+len(s.trailing), all...)
		},
	})
}

// byEngine passes the points of a series to the engine's function, as if they were the points of one
// step.
func (f pointFunction) byEngine(n *parser.Call, g *grid) func(int, *column) {
	const batch = 128
	function, args := promql.FunctionCalls[n.Func.Name], []promql.Vector{nil}
	in, helper := make(promql.Vector, min(batch, g.steps)), &promql.EvalNodeHelper{}
	return func(_ int, c *column) {
		for i := 0; i < len(c.values); {
			count := 0
			for ; i < len(c.values) && count < len(in); i++ {
				h := c.histogram(i)
				if c.hasPoint(i) && f.takesHistograms == (h != nil) {
					in[count].T, in[count].F, in[count].H = int64(i), c.values[i], h
					count++
				}
				c.values[i] = absent
			}
			args[0] = in[:count]
			out, _ := function(args, nil, n.Args, helper) // These functions have no annotations.
			for k := range out {
				c.values[in[k].T] = out[k].F
			}
			helper.Out = out[:0]
		}
		c.dropHistograms()
	}
}

func (e *evaluator) unary(n *parser.UnaryExpr, g *grid) *vector {
	v := e.eval(&n.Expr, g)
	if n.Op != parser.SUB {
		return v
	}
	if e.dropNames(v) == nil {
		return nil
	}
	return v.then(stage{start: func(*worker) func(int, *column) {
		return func(_ int, c *column) {
			for i, f := range c.values {
				h := c.histogram(i)
				if !isAbsent(f) {
					c.values[i] = -f
				} else if h != nil {
					h.Mul(-1)
				}
			}
		}
	}})
}

// withScalar evaluates an operator between a vector and a scalar.
func (e *evaluator) withScalar(n *parser.BinaryExpr, g *grid) *vector {
	var (
		v       *vector
		numbers []float64
	)
	before, op, s := e.held, operatorOf(n), scalars{leading: 1}
	switch op.swapped = n.LHS.Type() == parser.ValueTypeScalar; {
	case op.swapped:
		numbers = e.scalar(n.LHS, g)
		if numbers != nil {
			v = e.eval(&n.RHS, g)
		}
	case isSimpleScalar(n.RHS):
		v, numbers, s = e.eval(&n.LHS, g), simpleScalar(n.RHS, g), scalars{trailing: parser.Expressions{n.RHS}}
	default: // The engine holds the vector while it evaluates the scalar.
		t := e.operand(&n.LHS, e.eval(&n.LHS, g))
		if t != nil {
			v, numbers = t.vector(), e.scalar(n.RHS, g)
		}
	}
	if numbers == nil {
		return nil
	}
	if !op.filters {
		v = e.dropNames(v)
	}
	return e.mapPoints(v, before, s, func(w *worker) func(int, *column) {
		return func(_ int, c *column) {
			op.apply(c.values, c.values, numbers[c.first:], false)
			if histogramSamples(c.histograms...) > 0 {
				scaleHistograms(w, n, op.swapped, c, numbers[c.first:])
			}
		}
	})
}

// scaleHistograms applies the operator n to the histograms of c and numbers.
func scaleHistograms(w *worker, n *parser.BinaryExpr, swapped bool, c *column, numbers []float64) {
	left, right := "histogram", "float"
	if swapped {
		left, right = right, left
	}
	if n.Op != parser.MUL && (n.Op != parser.DIV || swapped) {
		w.warnings.Add(annotations.NewIncompatibleTypesInBinOpInfo(left, parser.ItemTypeStr[n.Op], right, n.PositionRange()))
		c.dropHistograms()
	}
	for i, h := range c.histograms {
		switch {
		case h == nil:
		case n.Op == parser.MUL:
			h.Mul(numbers[i]).Compact(0)
		default:
			h.Div(numbers[i]).Compact(0)
		}
	}
}

// operator is a binary operator whose result has the labels of its main operand.
type operator struct {
	compute func(a, b float64) float64
	filters bool // It is a comparison without bool.
	swapped bool // The main operand is on the right.
}

func operatorOf(n *parser.BinaryExpr) operator {
	return operator{compute: operators[n.Op], filters: n.Op.IsComparisonOperator() && !n.ReturnBool}
}

// apply sets out wherever both operands have a float. A filter keeps the value of main, or of the
// left operand if keepLeft is set.
func (op operator) apply(out, main, other []float64, keepLeft bool) {
	left, right, kept := main, other[:len(main)], main
	if op.swapped {
		left, right = right, left
	}
	if keepLeft {
		kept = left
	}
	for i, a := range left {
		if isAbsent(a) || isAbsent(right[i]) {
			continue
		}
		switch result := op.compute(a, right[i]); {
		case !op.filters:
			out[i] = result
		case result == 1:
			out[i] = kept[i]
		default:
			out[i] = absent
		}
	}
}

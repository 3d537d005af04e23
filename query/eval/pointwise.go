// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"slices"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"
)

// This file has the nodes that compute each point from one point of their operand.

// pointFunctions lists the functions that return a float for each float of their first argument, or
// for each histogram if the value is true. They ignore the other points.
var pointFunctions = map[string]bool{
	"abs": false, "ceil": false, "floor": false, "round": false, "sgn": false, "sqrt": false,
	"exp": false, "ln": false, "log2": false, "log10": false,
	"clamp": false, "clamp_min": false, "clamp_max": false,
	"histogram_count": true, "histogram_sum": true, "histogram_avg": true, "histogram_stddev": true, "histogram_stdvar": true,
}

func (e *evaluator) call(slot *parser.Expr, n *parser.Call, g *grid) *vector {
	switch {
	case n.Func.Name == "label_replace":
		return e.labelReplace(n, g)
	case n.Func.Name == "histogram_quantile":
		return e.histogramQuantile(slot, n, g)
	case slices.ContainsFunc(n.Args, isRange):
		return e.rangeFunction(n, g)
	}
	return e.pointFunction(n, g)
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
	v.holdsScalars = false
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

// pointFunction passes the points of a series to the engine's function, as if they were the points
// of one step.
func (e *evaluator) pointFunction(n *parser.Call, g *grid) *vector {
	const batch = 128
	before, function, takesHistograms := e.held, promql.FunctionCalls[n.Func.Name], pointFunctions[n.Func.Name]
	return e.mapPoints(e.dropNames(e.eval(&n.Args[0], g)), before, scalars{trailing: n.Args[1:]}, func(*worker) func(int, *column) {
		args := append([]promql.Vector{nil}, constantArguments(n.Args[1:])...)
		in, helper := make(promql.Vector, min(batch, g.steps)), &promql.EvalNodeHelper{}
		return func(_ int, c *column) {
			for i := 0; i < len(c.values); {
				count := 0
				for ; i < len(c.values) && count < len(in); i++ {
					if h := c.histogram(i); c.hasPoint(i) && takesHistograms == (h != nil) {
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
	})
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
				if !isAbsent(f) {
					c.values[i] = -f
				} else if h := c.histogram(i); h != nil {
					h.Mul(-1)
				}
			}
		}
	}})
}

// withScalar evaluates an operator between a vector and a simple scalar.
func (e *evaluator) withScalar(n *parser.BinaryExpr, g *grid) *vector {
	before, op := e.held, operatorOf(n)
	slot, scalar, s := &n.LHS, n.RHS, scalars{trailing: parser.Expressions{n.RHS}}
	if op.swapped = isSimpleScalar(n.LHS); op.swapped {
		slot, scalar, s = &n.RHS, n.LHS, scalars{leading: 1}
		e.holdScalar(scalar, g)
	}
	v := e.eval(slot, g)
	if !op.filters {
		v = e.dropNames(v)
	}
	if v == nil {
		return nil
	}
	numbers := make([]float64, g.steps)
	for step := range numbers {
		numbers[step] = scalarAt(scalar, g.time(step))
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

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// operators has the binary operators for floats. A comparison returns 1 or 0.
var operators = map[parser.ItemType]func(a, b float64) float64{
	parser.ADD:   func(a, b float64) float64 { return a + b },
	parser.SUB:   func(a, b float64) float64 { return a - b },
	parser.MUL:   func(a, b float64) float64 { return a * b },
	parser.DIV:   func(a, b float64) float64 { return a / b },
	parser.POW:   math.Pow,
	parser.MOD:   math.Mod,
	parser.ATAN2: math.Atan2,
	parser.EQLC:  func(a, b float64) float64 { return oneIf(a == b) },
	parser.NEQ:   func(a, b float64) float64 { return oneIf(a != b) },
	parser.LSS:   func(a, b float64) float64 { return oneIf(a < b) },
	parser.LTE:   func(a, b float64) float64 { return oneIf(a <= b) },
	parser.GTR:   func(a, b float64) float64 { return oneIf(a > b) },
	parser.GTE:   func(a, b float64) float64 { return oneIf(a >= b) },
}

func oneIf(condition bool) float64 { return float64(countIf(condition)) }

// isSimpleScalar reports whether n consists of numbers, time() and operators.
func isSimpleScalar(n parser.Expr) bool { return isArithmetic(n, true) }

// isConstant reports whether n consists of numbers and operators.
func isConstant(n parser.Expr) bool { return isArithmetic(n, false) }

func isArithmetic(n parser.Expr, withTime bool) bool {
	switch n := n.(type) {
	case *parser.NumberLiteral:
		return true
	case *parser.Call:
		return withTime && n.Func.Name == "time"
	case *parser.ParenExpr:
		return isArithmetic(n.Expr, withTime)
	case *parser.UnaryExpr:
		return isArithmetic(n.Expr, withTime)
	case *parser.StepInvariantExpr:
		return isConstant(n.Expr)
	case *parser.BinaryExpr:
		return operators[n.Op] != nil && isArithmetic(n.RHS, withTime) && isArithmetic(n.LHS, withTime)
	}
	return false
}

// scalarAt returns the value of a simple scalar at time t.
func scalarAt(n parser.Expr, t int64) float64 {
	switch n := n.(type) {
	case *parser.NumberLiteral:
		return n.Val
	case *parser.ParenExpr:
		return scalarAt(n.Expr, t)
	case *parser.UnaryExpr:
		if n.Op == parser.SUB {
			return -scalarAt(n.Expr, t)
		}
		return scalarAt(n.Expr, t)
	case *parser.StepInvariantExpr:
		return scalarAt(n.Expr, t)
	case *parser.BinaryExpr:
		return operators[n.Op](scalarAt(n.LHS, t), scalarAt(n.RHS, t))
	}
	return float64(t) / 1000
}

// scalarPeak returns the most samples that the engine holds while it evaluates a simple scalar.
func scalarPeak(n parser.Expr, steps int) int {
	switch n := n.(type) {
	case *parser.ParenExpr:
		return scalarPeak(n.Expr, steps)
	case *parser.UnaryExpr:
		return scalarPeak(n.Expr, steps)
	case *parser.StepInvariantExpr:
		return max(scalarPeak(n.Expr, 1), steps)
	case *parser.BinaryExpr: // The last step has both operands, the result, and two copied points.
		return max(scalarPeak(n.LHS, steps), steps+scalarPeak(n.RHS, steps), 3*steps+2)
	}
	return steps
}

// constants returns the values of constant expressions.
func constants(args parser.Expressions) (out []float64) {
	for _, arg := range args {
		out = append(out, scalarAt(arg, 0))
	}
	return out
}

// simpleScalar returns the values of a simple scalar at all steps.
func simpleScalar(n parser.Expr, g *grid) []float64 {
	values := make([]float64, g.steps)
	for step := range values {
		values[step] = scalarAt(n, g.time(step))
	}
	return values
}

// scalar returns the values of n at all steps, or nil if the engine must take over. It leaves n in
// the syntax tree, because the engine can quickly compute it again from the vectors in it.
func (e *evaluator) scalar(n parser.Expr, g *grid) []float64 {
	if isSimpleScalar(n) {
		e.holdScalar(n, g)
		return simpleScalar(n, g)
	}
	switch n := n.(type) {
	case *parser.ParenExpr:
		return e.scalar(n.Expr, g)
	case *parser.StepInvariantExpr:
		return e.invariantScalar(n, g)
	case *parser.BinaryExpr:
		return e.scalarOperation(n, g)
	case *parser.Call:
		if n.Func.Name == "scalar" {
			return e.soleValues(n, g)
		}
	}
	e.evalOperands(n, g)
	return nil
}

func (e *evaluator) scalarOperation(n *parser.BinaryExpr, g *grid) []float64 {
	before, compute := e.held, operators[n.Op]
	left := e.scalar(n.LHS, g)
	if left == nil {
		return nil
	}
	right := e.scalar(n.RHS, g)
	if right == nil || compute == nil {
		return nil
	}
	for i := range left {
		left[i] = compute(left[i], right[i])
	}
	e.reach(g.steps + 2)
	e.holdResult(before, g.steps)
	return left
}

// soleValues evaluates the function scalar.
func (e *evaluator) soleValues(n *parser.Call, g *grid) []float64 {
	before := e.held
	t := e.operand(&n.Args[0], e.eval(&n.Args[0], g))
	if t == nil {
		return nil
	}
	out, floats := &column{values: slices.Repeat([]float64{math.NaN()}, g.steps)}, make([]int, g.steps)
	for _, c := range t.columns {
		for i, v := range c.values {
			step := c.first + i
			if !isAbsent(v) {
				floats[step]++
				if floats[step] > 1 {
					v = math.NaN()
				}
				out.values[step] = v
			}
		}
	}
	counts := countInputs(t)
	counts.addOutput(out)
	e.holdSteps(before, 0, counts)
	return out.values
}

// unlabeledVector evaluates the function vector, or a date function without an argument.
func (e *evaluator) unlabeledVector(slot *parser.Expr, n *parser.Call, g *grid) *vector {
	before, c := e.held, &column{}
	if len(n.Args) > 0 {
		c.values = e.scalar(n.Args[0], g)
		if c.values == nil {
			return nil
		}
	} else {
		function, helper := promql.FunctionCalls[n.Func.Name], &promql.EvalNodeHelper{}
		for step := range c.extend(0, g.steps) {
			helper.Ts = g.time(step)
			out, _ := function(nil, nil, nil, helper)
			c.values[step], helper.Out = out[0].F, out[:0]
		}
	}
	e.reach(len(n.Args) + g.steps)
	e.holdResult(before, g.steps)
	return e.replace(slot, &table{grid: g, labels: []labels.Labels{labels.EmptyLabels()}, columns: []*column{c}})
}

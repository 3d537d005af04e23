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

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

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

// constantArguments returns the values of constants as the engine passes them to a function.
func constantArguments(args parser.Expressions) (out []promql.Vector) {
	for _, arg := range args {
		out = append(out, promql.Vector{{F: scalarAt(arg, 0)}})
	}
	return out
}

// vectorArgument returns c if n is vector(c) for a constant c, and otherwise nil.
func vectorArgument(n parser.Expr) parser.Expr {
	if invariant, ok := n.(*parser.StepInvariantExpr); ok {
		if call, ok := invariant.Expr.(*parser.Call); ok && call.Func.Name == "vector" && isConstant(call.Args[0]) {
			return call.Args[0]
		}
	}
	return nil
}

// constantVector evaluates vector(c).
func (e *evaluator) constantVector(n parser.Expr, g *grid) *vector {
	const callPeak = 3 // the argument, its copy and the result, at a single step
	arg := vectorArgument(n)
	return (&vector{grid: g, labels: []labels.Labels{labels.EmptyLabels()}}).then(stage{
		start: func(*worker) func(int, *column) {
			return func(_ int, c *column) { c.values = slices.Repeat([]float64{scalarAt(arg, 0)}, g.steps) }
		},
		finish: func() {
			e.reach(max(scalarPeak(arg, 1), callPeak, g.steps))
			e.held += g.steps
		},
	})
}

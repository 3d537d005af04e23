// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

func needsStartTimestamps(n *parser.Call, o promql.EngineOpts) bool {
	return o.UseStartTimestamps && rangeFunctions[n.Func.Name].detectsResets
}

// implements reports whether n is an instant vector that this package computes from its operands.
func implements(n parser.Expr) bool {
	if n.Type() != parser.ValueTypeVector {
		return false
	}
	switch n := n.(type) {
	case *parser.VectorSelector:
		return isPlain(n)
	case *parser.BinaryExpr:
		m := n.VectorMatching
		if m == nil {
			return operators[n.Op] != nil
		}
		return n.Op.IsSetOperator() || operators[n.Op] != nil && m.FillValues.LHS == nil && m.FillValues.RHS == nil
	case *parser.AggregateExpr:
		return implementsAggregation(n)
	case *parser.Call:
		return implementsCall(n)
	}
	return true // parentheses, signs and step-invariant expressions
}

func implementsAggregation(n *parser.AggregateExpr) bool {
	switch n.Op {
	case parser.TOPK, parser.BOTTOMK, parser.LIMITK:
		return isNumberIn(n.Param, 1, math.MaxInt32)
	case parser.QUANTILE:
		return isNumberIn(n.Param, 0, 1)
	case parser.COUNT_VALUES:
		name := n.Param.(*parser.StringLiteral).Val
		return !isInvalidName(n.Param) && !(n.Without && (slices.Contains(n.Grouping, name) || slices.Contains(metadataLabels, name)))
	}
	return slices.Contains(aggregations, n.Op)
}

func implementsCall(n *parser.Call) bool {
	switch n.Func.Name {
	case "histogram_quantile":
		return isNumberIn(n.Args[0], 0, 1)
	case "histogram_fraction":
		return isConstant(n.Args[0]) && isConstant(n.Args[1])
	case "label_replace", "label_join", "absent", "timestamp", "vector":
		return true
	case "info":
		return !shiftsTime(n.Args[0])
	case "double_exponential_smoothing":
		if slices.ContainsFunc(n.Args[1:], func(arg parser.Expr) bool { return !isNumberIn(arg, math.SmallestNonzeroFloat64, math.Nextafter(1, 0)) }) {
			return false
		}
	}
	_, isPointwise := pointFunctions[n.Func.Name]
	_, takesRange := rangeFunctions[n.Func.Name]
	return (isPointwise || takesRange) && !slices.ContainsFunc(n.Args, func(arg parser.Expr) bool {
		switch arg := arg.(type) {
		case *parser.MatrixSelector:
			return !isWindow(arg.Range) || !isPlain(arg.VectorSelector.(*parser.VectorSelector))
		case *parser.SubqueryExpr:
			return !isWindow(arg.Range) || arg.Timestamp != nil || !isWholeMillis(arg.OriginalOffset) || !isWholeMillis(arg.Step)
		}
		return arg.Type() != parser.ValueTypeVector && !isConstant(arg)
	})
}

// isPlain reports whether the modifiers of the selector n are implemented.
func isPlain(n *parser.VectorSelector) bool {
	return !n.Anchored && !n.Smoothed && isWholeMillis(n.OriginalOffset)
}

// shiftsTime reports whether anything in e has an offset or @.
func shiftsTime(e parser.Expr) (shifts bool) {
	parser.Inspect(e, func(n parser.Node, _ []parser.Node) error {
		switch n := n.(type) {
		case *parser.VectorSelector:
			shifts = shifts || n.Timestamp != nil || n.OriginalOffset != 0
		case *parser.SubqueryExpr:
			shifts = shifts || n.Timestamp != nil || n.OriginalOffset != 0
		}
		return nil
	})
	return shifts
}

func isWholeMillis(d time.Duration) bool { return d%time.Millisecond == 0 }

// isWindow reports whether d can be the width of a window.
func isWindow(d time.Duration) bool { return d > 0 && isWholeMillis(d) }

func isNumberIn(n parser.Expr, low, high float64) bool {
	number, ok := n.(*parser.NumberLiteral)
	return ok && number.Val >= low && number.Val <= high
}

// operandSlots returns the operands of n in the engine's order of evaluation. It returns none if
// the engine does anything else first, or evaluates them at other steps.
func operandSlots(n parser.Expr) (slots []*parser.Expr) {
	switch n := n.(type) {
	case *parser.ParenExpr:
		return []*parser.Expr{&n.Expr}
	case *parser.UnaryExpr:
		return []*parser.Expr{&n.Expr}
	case *parser.BinaryExpr:
		return []*parser.Expr{&n.LHS, &n.RHS}
	case *parser.AggregateExpr:
		if n.Param != nil && !isInvalidName(n.Param) {
			return []*parser.Expr{&n.Param, &n.Expr}
		}
	case *parser.Call:
		if n.Func.Name == "info" || slices.ContainsFunc(n.Args, isRange) {
			return nil
		}
		for i := range n.Args {
			slots = append(slots, &n.Args[i])
		}
	}
	return slots
}

func isRange(n parser.Expr) bool { return n.Type() == parser.ValueTypeMatrix }

// isInvalidName reports whether n is a string that is not a label name.
func isInvalidName(n parser.Expr) bool {
	s, ok := n.(*parser.StringLiteral)
	return ok && !model.UTF8Validation.IsValidLabelName(s.Val)
}

// hasOperator reports whether evaluating n would do more than read selectors before the engine
// takes over.
func hasOperator(n parser.Expr) bool {
	switch n := n.(type) {
	case *parser.ParenExpr:
		return hasOperator(n.Expr)
	case *parser.StepInvariantExpr:
		return hasOperator(n.Expr)
	case *parser.VectorSelector:
		return false
	}
	return implements(n) || slices.ContainsFunc(operandSlots(n), func(slot *parser.Expr) bool { return hasOperator(*slot) })
}

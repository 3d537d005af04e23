// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"errors"
	"time"

	"github.com/prometheus/prometheus/promql/parser"
)

var errNotSplittable = errors.New("the steps depend on each other")

// splittable reports whether e selects data, each of its steps can be evaluated independently of
// the others, and no range selector is longer than maxRange. Long ranges make splitting wasteful,
// because the samples before a subrange's first step are read twice.
func splittable(e parser.Expr, maxRange time.Duration) bool {
	selects := false
	return parser.Walk(visitor(func(n parser.Node) bool {
		switch n := n.(type) {
		case *parser.VectorSelector:
			selects = true
			return n.Timestamp == nil && !n.Anchored && !n.Smoothed
		case *parser.MatrixSelector:
			return n.Range <= maxRange
		case *parser.SubqueryExpr:
			return false
		case *parser.Call:
			return n.Func.Name != "info" // info selects further series during evaluation.
		case *parser.AggregateExpr:
			return isConstant(n.Param) // Warnings quote the largest parameter across all steps.
		}
		return true
	}), e, nil) == nil && selects
}

// batchable is like splittable, but also accepts expressions for which splitting repeats work.
func batchable(e parser.Expr) bool {
	var selects, hasFixedTime bool
	independent := parser.Walk(visitor(func(n parser.Node) bool {
		switch n := n.(type) {
		case *parser.VectorSelector:
			selects, hasFixedTime = true, hasFixedTime || n.Timestamp != nil
			return !n.Anchored && !n.Smoothed
		case *parser.SubqueryExpr:
			hasFixedTime = hasFixedTime || n.Timestamp != nil
		case *parser.Call:
			return n.Func.Name != "info"
		case *parser.AggregateExpr:
			return isConstant(n.Param)
		}
		return true
	}), e, nil) == nil
	// In a subquery, the engine derives the offset for the @ modifier from the first step.
	return independent && selects && (!hasFixedTime || !hasSubquery(e))
}

func hasSubquery(e parser.Expr) bool {
	return parser.Walk(visitor(func(n parser.Node) bool {
		_, found := n.(*parser.SubqueryExpr)
		return !found
	}), e, nil) != nil
}

func isConstant(e parser.Expr) bool {
	switch e.(type) {
	case nil, *parser.NumberLiteral, *parser.StringLiteral:
		return true
	}
	return false
}

// visitor is a parser.Visitor that stops the walk when the function returns false.
type visitor func(parser.Node) bool

// Visit implements parser.Visitor.
func (v visitor) Visit(n parser.Node, _ []parser.Node) (parser.Visitor, error) {
	if n != nil && !v(n) {
		return nil, errNotSplittable
	}
	return v, nil
}

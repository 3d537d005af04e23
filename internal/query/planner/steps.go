// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"time"

	"github.com/prometheus/prometheus/promql/parser"
)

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

func isLiteral(e parser.Expr) bool {
	switch e.(type) {
	case nil, *parser.NumberLiteral, *parser.StringLiteral:
		return true
	}
	return false
}

// selectsSeries reports whether e returns some of its input series rather than one per group.
func selectsSeries(e *parser.AggregateExpr) bool {
	return e.Op == parser.TOPK || e.Op == parser.BOTTOMK || e.Op == parser.LIMITK || e.Op == parser.LIMIT_RATIO
}

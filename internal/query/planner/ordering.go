// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"slices"

	"github.com/prometheus/prometheus/promql/parser"
)

// ordering says what decides the order in which series reach an aggregation. That order decides the
// rounding of sums and the ties of topk, and it can depend on the time range of the query.
type ordering int

const (
	// orderIsFixed is the order of the storage.
	orderIsFixed ordering = iota
	// orderIsFixedIfStreamed is random if the engine evaluates the query.
	orderIsFixedIfStreamed
	// orderDependsOnGroups follows the first member of each group that has a point in the range.
	orderDependsOnGroups
	orderDependsOnRange
)

// orderingOf returns the least predictable ordering of the input of any aggregation in e.
func orderingOf(e parser.Expr) (worst ordering) {
	var visit func(n parser.Node, aggregated bool)
	visit = func(n parser.Node, aggregated bool) {
		if aggregated {
			worst = max(worst, outputOrdering(n))
		}
		if a, ok := n.(*parser.AggregateExpr); ok && a.Op != parser.COUNT && a.Op != parser.GROUP {
			aggregated = true
		}
		for child := range parser.ChildrenIter(n) {
			visit(child, aggregated)
		}
	}
	visit(e, false)
	return worst
}

// outputOrdering returns the ordering of the series of n, if its operands have a fixed one.
func outputOrdering(n parser.Node) ordering {
	switch n := n.(type) {
	case *parser.VectorSelector:
		if n.Name == "" { // The engine shuffles series that become equal without their names.
			return orderIsFixedIfStreamed
		}
	case *parser.AggregateExpr:
		if selectsSeries(n) {
			return orderDependsOnRange
		}
		return orderDependsOnGroups
	case *parser.BinaryExpr:
		switch {
		case n.Op == parser.LOR:
			return orderDependsOnRange
		case n.VectorMatching != nil && !n.Op.IsSetOperator():
			return orderDependsOnGroups
		}
		return orderIsFixedIfStreamed
	case *parser.Call:
		switch {
		case n.Func.Name == "histogram_quantile":
			return orderDependsOnGroups
		case !slices.Contains(n.Func.ArgTypes, parser.ValueTypeMatrix):
			return orderIsFixedIfStreamed
		}
	}
	return orderIsFixed
}

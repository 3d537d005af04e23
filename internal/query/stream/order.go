// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"slices"

	"github.com/prometheus/prometheus/promql/parser"
)

// The engine orders the groups of an aggregation by their first series that has a point anywhere in
// the range of the query. A plan orders them by their first selected series.

// usesOrder reports whether the order of an operand's series affects the result, given the nodes
// above it. It decides ties in topk and the rounding of a sum. Most other nodes return a random
// order.
func usesOrder(path []parser.Node) bool {
	for _, n := range slices.Backward(path) {
		switch n := n.(type) {
		case *parser.AggregateExpr:
			if n.Op != parser.COUNT && n.Op != parser.GROUP {
				return true
			}
			if !hasGroups(n) { // Otherwise its groups inherit the order.
				return false
			}
		case *parser.BinaryExpr:
			return false
		case *parser.Call:
			if n.Func.Name != "label_replace" && n.Func.Name != "label_join" {
				return false
			}
		}
	}
	return false
}

func hasGroups(e *parser.AggregateExpr) bool { return e.Without || len(e.Grouping) > 0 }

// MaySplit reports whether the steps of e can be evaluated in subranges without changing an order
// of groups that affects the result. p is the plan for e, or nil if the engine evaluates all of it.
func (p *Plan) MaySplit(e parser.Expr) bool {
	return parser.Walk(visitor(func(n parser.Node, path []parser.Node) error {
		a, ok := n.(*parser.AggregateExpr)
		if ok && hasGroups(a) && usesOrder(path) && (p == nil || p.compiled[a] == nil) {
			return ErrUnsupported
		}
		return nil
	}), e, nil) == nil
}

// CheckOrder returns ErrUnsupported if the engine would have ordered groups differently where that
// affects the result. runs must be the finished runs of one plan for all steps of the query.
func CheckOrder(runs []*Run) error {
	for e, first := range runs[0].orders {
		first = slices.Clone(first)
		for _, r := range runs[1:] {
			for group, i := range r.orders[e] {
				if i != 0 && (first[group] == 0 || i < first[group]) {
					first[group] = i
				}
			}
		}
		if !slices.IsSorted(slices.DeleteFunc(first, func(i int) bool { return i == 0 })) {
			return ErrUnsupported
		}
	}
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/promql/parser"
)

// labelFilter reports whether the label with the given name is kept.
type labelFilter func(name string) bool

// groupingOf returns the labels that an aggregation groups by.
func groupingOf(e *parser.AggregateExpr) labelFilter {
	return func(name string) bool {
		return slices.Contains(e.Grouping, name) != e.Without && (!e.Without || name != "__name__")
	}
}

// groups returns an upper bound for the number of groups that the node e forms from its input by
// the labels in keep. It looks at the labels of the series only if the model is measured.
func (m *model) groups(e, input parser.Expr, keep labelFilter) float64 {
	if m.groupCounts == nil {
		return math.Inf(1)
	}
	n, ok := m.groupCounts[e]
	if !ok {
		n = m.distinct(input, keep)
		m.groupCounts[e] = n
	}
	return n
}

// distinct returns an upper bound for the number of label sets in the result of e, if only the
// labels in keep are kept.
func (m *model) distinct(e parser.Expr, keep labelFilter) float64 {
	switch e := e.(type) {
	case *parser.VectorSelector:
		return m.selections[e].distinct(keep)
	case *parser.AggregateExpr:
		switch {
		case e.Op == parser.COUNT_VALUES:
			return math.Inf(1)
		case selectsSeries(e):
			return m.distinct(e.Expr, keep)
		}
		grouping := groupingOf(e)
		return m.distinct(e.Expr, func(name string) bool { return keep(name) && grouping(name) })
	case *parser.BinaryExpr:
		if e.LHS.Type() == parser.ValueTypeVector && e.RHS.Type() == parser.ValueTypeVector {
			return m.distinctInJoin(e, keep)
		}
	case *parser.Call:
		switch e.Func.Name {
		case "info", "histogram_quantiles":
			return math.Inf(1)
		case "label_replace":
			keep = withSources(keep, e.Args[1], e.Args[3:4])
		case "label_join":
			keep = withSources(keep, e.Args[1], e.Args[3:])
		}
	}
	for child := range parser.ChildrenIter(e) {
		if c := child.(parser.Expr); c.Type() == parser.ValueTypeVector || c.Type() == parser.ValueTypeMatrix {
			return max(1, m.distinct(c, keep))
		}
	}
	return 1
}

func (m *model) distinctInJoin(e *parser.BinaryExpr, keep labelFilter) float64 {
	if isUnion(e) {
		return m.distinct(e.LHS, keep) + m.distinct(e.RHS, keep)
	}
	many, one := e.LHS, e.RHS
	if e.VectorMatching.Card == parser.CardOneToMany {
		many, one = one, many
	}
	n := m.distinct(many, keep)
	if include := e.VectorMatching.Include; n > 0 && slices.ContainsFunc(include, keep) {
		n *= max(1, m.distinct(one, func(name string) bool { return keep(name) && slices.Contains(include, name) }))
	}
	return n
}

// withSources extends keep by the labels from which a function derives the label target.
func withSources(keep labelFilter, target parser.Expr, sources parser.Expressions) labelFilter {
	if !keep(stringOf(target)) {
		return keep
	}
	return func(name string) bool {
		return keep(name) || slices.ContainsFunc(sources, func(e parser.Expr) bool { return stringOf(e) == name })
	}
}

func stringOf(e parser.Expr) string {
	if s, ok := e.(*parser.StringLiteral); ok {
		return s.Val
	}
	return ""
}

// selectsSeries reports whether e returns some of its input series rather than one per group.
func selectsSeries(e *parser.AggregateExpr) bool {
	return e.Op == parser.TOPK || e.Op == parser.BOTTOMK || e.Op == parser.LIMITK || e.Op == parser.LIMIT_RATIO
}

// isUnion reports whether the vector operation e returns the unmatched series of both sides.
func isUnion(e *parser.BinaryExpr) bool {
	fill := e.VectorMatching.FillValues
	return e.Op == parser.LOR || fill.LHS != nil || fill.RHS != nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"slices"

	"github.com/prometheus/prometheus/promql/parser"
)

// findSelectors lists the selectors of the statement. It keeps the selections that exist.
func (p *plan) findSelectors() {
	if p.ordered = nil; p.selections == nil {
		p.selections = map[*parser.VectorSelector]*selection{}
	}
	inspectSelectors(p.statement.Expr, func(v *parser.VectorSelector, parent parser.Node) {
		if p.selections[v] == nil {
			call, ok := parent.(*parser.Call)
			p.selections[v] = &selection{selector: v, unused: ok && call.Func.Name == "info" && call.Args[0] != v}
		}
		p.ordered = append(p.ordered, p.selections[v])
	})
}

// cloneStatement gives the plan a syntax tree of its own.
func (p *plan) cloneStatement() {
	p.statement.Expr = clone(p.statement.Expr)
	rest := p.ordered
	inspectSelectors(p.statement.Expr, func(v *parser.VectorSelector, _ parser.Node) { p.selections[v], rest = rest[0], rest[1:] })
}

func inspectSelectors(e parser.Expr, visit func(v *parser.VectorSelector, parent parser.Node)) {
	parser.Inspect(e, func(n parser.Node, path []parser.Node) error {
		if v, ok := n.(*parser.VectorSelector); ok && len(path) > 0 {
			visit(v, path[len(path)-1])
		} else if ok {
			visit(v, nil)
		}
		return nil
	})
}

// contains reports whether f is true for n or a node below it.
func contains(n parser.Node, f func(parser.Node) bool) bool {
	if f(n) {
		return true
	}
	for child := range parser.ChildrenIter(n) {
		if contains(child, f) {
			return true
		}
	}
	return false
}

// clone returns a deep copy of e, because an evaluation modifies the syntax tree.
func clone(e parser.Expr) parser.Expr {
	switch e := e.(type) {
	case *parser.AggregateExpr:
		c := *e
		c.Expr, c.Param, c.Grouping = clone(e.Expr), clone(e.Param), slices.Clone(e.Grouping)
		return &c
	case *parser.BinaryExpr:
		c := *e
		c.LHS, c.RHS = clone(e.LHS), clone(e.RHS)
		return &c
	case *parser.Call:
		c := *e
		c.Args = make(parser.Expressions, len(e.Args))
		for i, arg := range e.Args {
			c.Args[i] = clone(arg)
		}
		return &c
	case *parser.MatrixSelector:
		c := *e
		c.VectorSelector = clone(e.VectorSelector)
		return &c
	case *parser.SubqueryExpr:
		c := *e
		c.Expr = clone(e.Expr)
		return &c
	case *parser.ParenExpr:
		return &parser.ParenExpr{Expr: clone(e.Expr), PosRange: e.PosRange}
	case *parser.UnaryExpr:
		return &parser.UnaryExpr{Op: e.Op, Expr: clone(e.Expr), StartPos: e.StartPos}
	case *parser.StepInvariantExpr:
		return &parser.StepInvariantExpr{Expr: clone(e.Expr)}
	case *parser.VectorSelector:
		c := *e
		return &c
	}
	return e
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"errors"
	"time"

	"github.com/prometheus/prometheus/promql/parser"
)

var errDepends = errors.New("the steps depend on each other")

// independent tells whether each step of an expression can be evaluated without the others, and none looks back for longer than most: what a part reads
// before its first step is read twice.
func independent(e parser.Expr, most time.Duration) bool {
	selects := false
	return parser.Walk(visitor(func(n parser.Node) bool {
		switch n := n.(type) {
		case *parser.VectorSelector:
			selects = true
			return n.Timestamp == nil && !n.Anchored && !n.Smoothed
		case *parser.MatrixSelector:
			return n.Range <= most
		case *parser.SubqueryExpr:
			return false
		case *parser.Call:
			return n.Func.Name != "info" // it selects more while it is evaluated
		case *parser.AggregateExpr:
			return constant(n.Param) // warnings name the largest one of all steps
		}
		return true
	}), e, nil) == nil && selects
}

func constant(e parser.Expr) bool {
	switch e.(type) {
	case nil, *parser.NumberLiteral, *parser.StringLiteral:
		return true
	}
	return false
}

// visitor ends a walk where it returns false.
type visitor func(parser.Node) bool

// Visit implements parser.Visitor.
func (v visitor) Visit(n parser.Node, _ []parser.Node) (parser.Visitor, error) {
	if n != nil && !v(n) {
		return nil, errDepends
	}
	return v, nil
}

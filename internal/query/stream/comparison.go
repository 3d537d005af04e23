// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import "github.com/prometheus/prometheus/promql/parser"

var comparisons = map[parser.ItemType]func(a, b float64) bool{
	parser.EQLC: func(a, b float64) bool { return a == b },
	parser.NEQ:  func(a, b float64) bool { return a != b },
	parser.LSS:  func(a, b float64) bool { return a < b },
	parser.LTE:  func(a, b float64) bool { return a <= b },
	parser.GTR:  func(a, b float64) bool { return a > b },
	parser.GTE:  func(a, b float64) bool { return a >= b },
}

// compileComparison compiles the comparison of a vector with a number.
func (p *Plan) compileComparison(e *parser.BinaryExpr) *node {
	vector, other, holds := e.LHS, e.RHS, comparisons[e.Op]
	if vector.Type() == parser.ValueTypeScalar {
		forward := holds
		vector, other, holds = other, vector, func(a, b float64) bool { return forward(b, a) }
	}
	number, isNumber := constant(other)
	if !isNumber {
		return nil
	}
	input := p.compile(vector)
	switch {
	case input == nil:
		return nil
	case e.ReturnBool:
		return withNumber(input, number, func(a, b float64) float64 {
			if holds(a, b) {
				return 1
			}
			return 0
		})
	}
	return mapPoints(input, input.labels, number, func(a, b float64) float64 {
		if holds(a, b) {
			return a
		}
		return absent
	})
}

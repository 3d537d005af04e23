// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"strings"
)

var (
	arithmetic  = []string{"+", "-", "*", "/", "+", "-", "*", "/", "%", "^", "atan2"}
	comparisons = []string{"==", "!=", "<", "<=", ">", ">="}
)

func (g generator) aggregation(depth int) expr {
	in := g.operand(depth)
	grouping := oneOf(g.random, "", " by "+g.labelList(), " by "+g.labelList(), " without "+g.labelList())
	switch op := oneOf(g.random, "sum", "sum", "sum", "sum", "avg", "avg", "min", "max", "count", "group", "stddev", "stdvar",
		"quantile", "topk", "topk", "bottomk", "limitk", "limit_ratio", "count_values"); op {
	case "count", "group":
		return compose("%s%s (%s)", op, grouping, in)
	case "count_values":
		e := compose("count_values%s (%q, %s)", grouping, oneOf(g.random, "value", "value", "job", "__name__"), in)
		return e.with(shuffled | manyNames)
	case "limit_ratio":
		return g.stepwise(compose("limit_ratio%s (%s, %s)", grouping, g.parameter(depth, "0.5", "-0.3"), in))
	case "quantile":
		return compose("quantile%s (%s, %s)", grouping, g.parameter(depth, "0.5", "0.9"), orderIndependent(in))
	case "topk", "bottomk", "limitk":
		e := g.stepwise(compose("%s%s (%s, %s)", op, grouping, g.parameter(depth, "1", "2", "5"), orderIndependent(in)))
		switch {
		case !in.has(shuffled):
			return e
		case op == "limitk": // Any series may be chosen, but their number is fixed.
			return compose("count%s (%s)", grouping, e)
		}
		return compose("sum%s (%s)", grouping, e) // Any series may win a tie, but its value is fixed.
	case "stddev", "stdvar":
		if in.has(shuffled) { // A running mean rounds even integers. See dashboards instead.
			in = g.instantSelector()
		}
		return compose("%s%s (%s)", op, grouping, in)
	default:
		return compose("%s%s (%s)", op, grouping, orderIndependent(in))
	}
}

// orderIndependent turns the values of a shuffled vector into small multiples of 1/1024 other than
// -0. Their sum, minimum and maximum are exact, and so the same in any order.
func orderIndependent(e expr) expr {
	if !e.has(shuffled) {
		return e
	}
	return compose("round(clamp(%s, -1e6, 1e6), 1/1024) + 0", e)
}

func (g generator) unary(depth int) expr {
	return g.droppingName(compose("%s(%s)", oneOf(g.random, "-", "-", "+", ""), g.operand(depth)))
}

func (g generator) operator() string {
	if g.oneIn(3) {
		return oneOf(g.random, comparisons...) + oneOf(g.random, "", "", " bool")
	}
	return oneOf(g.random, arithmetic...)
}

func (g generator) binary(left expr, op, matching string, right expr) expr {
	e := compose("(%s) %s%s (%s)", left, op, matching, right)
	comparesLayout := strings.HasPrefix(op, "==") || strings.HasPrefix(op, "!=")
	e = e.withIf(e.has(histograms) && comparesLayout, seesEmptyBuckets)
	return g.stepwise(e.withIf(e.has(histograms|shuffled), operatorAnnotationsVary))
}

func (g generator) scalarOperation(depth int) expr {
	in := g.operand(depth)
	switch {
	case in.has(histograms) && g.oneIn(4):
		return g.binary(in, oneOf(g.random, "</", ">/"), "", g.scalar(depth)).with(seesEmptyBuckets)
	case g.oneIn(3):
		return g.binary(g.scalar(depth), g.operator(), "", in)
	}
	return g.binary(in, g.operator(), "", g.scalar(depth))
}

func (g generator) matching() string {
	return oneOf(g.random, " on (instance)", " on (job, instance)", " ignoring (version, le)", " on "+g.labelList(), " ignoring "+g.labelList())
}

func (g generator) setOperation(depth int) expr {
	right := g.operand(depth)
	if g.oneIn(8) {
		right = expr{text: "vector(0)"}
	}
	op := oneOf(g.random, "or", "or", "and", "unless") + oneOf(g.random, "", g.matching())
	return g.stepwise(compose("(%s) %s (%s)", g.operand(depth), op, right))
}

func (g generator) join(depth int) expr {
	many, one, matching := g.operand(depth), g.operand(depth), g.matching()
	grouped := g.oneIn(2)
	switch g.IntN(5) {
	case 0:
		one = expr{text: oneOf(g.random, "build_info", "build_info", "target_info")}
		matching, grouped = " on (job, instance)", true
	case 1: // Random operands rarely have one series per match group.
		list := g.labelList()
		one, matching, grouped = compose("sum by %s (%s)", list, orderIndependent(one)), " on "+list, true
	case 2, 3:
		matching, grouped = "", false
	}
	left, right := many, one
	if grouped {
		side := oneOf(g.random, " group_left ", " group_right ")
		if side == " group_right " {
			left, right = one, many
		}
		matching += side + oneOf(g.random, "()", "()", "(version)", "(version)", "(rare, __name__)")
	}
	if g.oneIn(8) {
		matching += oneOf(g.random, " fill (0)", " fill_left (1)", " fill_right (NaN)", " fill_left (2) fill_right (-1)")
	}
	return g.binary(left, g.operator(), matching, right)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"regexp"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql/parser"
)

// rangeFunction finds start(), end() and range(), which the engine has replaced with their values.
var rangeFunction = regexp.MustCompile(`(?i)\b(start|end|range)\s*[(#]`)

// hasIndependentSteps reports whether the value and the annotations at each step are independent of
// the other steps, except through the order of the series.
func (p *plan) hasIndependentSteps() bool {
	s := &p.statement
	if s.LookbackDelta < time.Millisecond || p.engine.engineOpts.EnableDelayedNameRemoval || rangeFunction.MatchString(p.String()) {
		return false
	}
	return !dependsOnOtherSteps(s.Expr, "")
}

// ignoreFirstResetHint lists the functions that neither use nor pass on the counter reset hint of the
// first histogram that they read at a step. If the engine skips buckets, it derives that hint from
// the samples of earlier steps.
var ignoreFirstResetHint = []string{
	"rate", "increase", "irate", "delta", "count_over_time", "present_over_time",
	"histogram_count", "histogram_sum", "histogram_avg", "timestamp", "absent",
}

// dependsOnOtherSteps inspects n, which is an argument of the named function, or of none.
func dependsOnOtherSteps(n parser.Node, function string) bool {
	depends, caller := false, ""
	switch n := n.(type) {
	case *parser.VectorSelector:
		usesHint := n.Anchored || n.Smoothed || !slices.Contains(ignoreFirstResetHint, function)
		depends = n.Timestamp != nil || n.SkipHistogramBuckets && usesHint
	case *parser.MatrixSelector:
		caller = function
	case *parser.Call:
		caller = n.Func.Name
	case *parser.SubqueryExpr:
		depends = n.Timestamp != nil
	case *parser.AggregateExpr: // Warnings quote the extreme parameter.
		_, isNumber := n.Param.(*parser.NumberLiteral)
		depends = n.Param != nil && !isNumber && n.Op != parser.COUNT_VALUES
	}
	for child := range parser.ChildrenIter(n) {
		depends = depends || dependsOnOtherSteps(child, caller)
	}
	return depends
}

// aggregatesReordered reports whether an aggregation in e depends on the order of its series, and may
// receive them in another order than that of the storage.
func aggregatesReordered(e parser.Expr) bool {
	return contains(e, func(n parser.Node) bool {
		a, ok := n.(*parser.AggregateExpr)
		return ok && a.Op != parser.COUNT && a.Op != parser.GROUP && contains(a.Expr, reorders)
	})
}

// reorders reports whether the engine may change the order of the series at n.
func reorders(n parser.Node) bool {
	switch n := n.(type) {
	case *parser.VectorSelector: // A streamed operand, or series that may be equal without their names.
		return n.Name == ""
	case *parser.Call:
		return !slices.Contains(n.Func.ArgTypes, parser.ValueTypeMatrix)
	case *parser.AggregateExpr, *parser.BinaryExpr:
		return true
	}
	return false
}

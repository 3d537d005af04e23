// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/schema"
)

// postpone avoids copying the labels of each selected series if expr is a plain aggregation, whose
// groups cannot depend on labels that all series share. The view then removes the external labels
// instead of setting them, which merges the same series, and leaves all others untouched.
//
// postpone must precede the evaluation of expr. It returns the labels that the caller must add to
// each series of the result.
func (v *externalView) postpone(expr parser.Expr) []labels.Label {
	aggregation, ok := expr.(*parser.AggregateExpr)
	isMetadata := func(l labels.Label) bool { return schema.IsMetadataLabel(l.Name) } // Functions drop these.
	if !ok || aggregation.Param != nil || !keepsLabels(aggregation.Expr) || slices.ContainsFunc(v.added, isMetadata) {
		return nil
	}
	v.set = nil
	var postponed []labels.Label
	for _, l := range v.added {
		v.removed = append(v.removed, l.Name)
		if slices.Contains(aggregation.Grouping, l.Name) != aggregation.Without {
			postponed = append(postponed, l)
		}
	}
	return postponed
}

// keepsLabels reports whether expr is a selector or a function of one range selector, such as rate.
func keepsLabels(expr parser.Expr) bool {
	switch e := expr.(type) {
	case *parser.VectorSelector:
		return true
	case *parser.Call:
		if len(e.Args) == 1 && e.Func.Name != "absent_over_time" {
			_, ok := e.Args[0].(*parser.MatrixSelector)
			return ok
		}
	}
	return false
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// span is a time range in Unix milliseconds that includes both ends.
type span struct{ From, To int64 }

func (s span) empty() bool { return s.From > s.To }

func (s span) intersect(other span) span { return span{max(s.From, other.From), min(s.To, other.To)} }

// read is a selector in the expression of a rule.
type read struct {
	matchers []*labels.Matcher
	// timing is the selector with only the range and the subqueries around it.
	timing  parser.Expr
	instant bool    // It has no range, so it uses only the latest sample.
	inputs  []*rule // The rules that it may select, also those outside the backfill.
}

// findReads returns the selectors of an expression, which it modifies.
func findReads(e parser.Expr) (reads []*read) {
	// This computes the durations in place. If it fails, every evaluation fails too.
	_, _ = promql.PreprocessExpr(e, time.UnixMilli(0), time.UnixMilli(0), 0)
	parser.Inspect(e, func(n parser.Node, path []parser.Node) error {
		selector, ok := n.(*parser.VectorSelector)
		if ok {
			reads = append(reads, newRead(*selector, path))
		}
		return nil
	})
	return reads
}

func newRead(selector parser.VectorSelector, path []parser.Node) *read {
	rd := &read{matchers: selector.LabelMatchers, timing: &selector, instant: true}
	// In a rule, "@ start()" and "@ end()" mean the evaluation time, even within a subquery.
	pinned := selector.StartOrEnd != 0
	if pinned {
		selector.Timestamp = nil
	}
	for _, parent := range slices.Backward(path) {
		switch parent := parent.(type) {
		case *parser.MatrixSelector:
			rd.timing, rd.instant = &parser.MatrixSelector{VectorSelector: &selector, Range: parent.Range}, false
		case *parser.SubqueryExpr:
			if pinned {
				return rd
			}
			subquery := *parent
			subquery.Expr, pinned = rd.timing, parent.StartOrEnd != 0
			if pinned {
				subquery.Timestamp = nil
			}
			rd.timing = &subquery
		}
	}
	return rd
}

// window returns the times of the samples that the given evaluations can select.
func (rd *read) window(evaluations span, lookback time.Duration) span {
	from, to := promql.FindMinMaxTime(&parser.EvalStmt{
		Expr: rd.timing, Start: time.UnixMilli(evaluations.From), End: time.UnixMilli(evaluations.To), LookbackDelta: lookback,
	})
	return span{from, to}
}

// metric returns the only metric name that the selector matches, or "".
func (rd *read) metric() string {
	for _, m := range rd.matchers {
		if m.Name == model.MetricNameLabel && m.Type == labels.MatchEqual {
			return m.Value
		}
	}
	return ""
}

// evaluations returns the first and the last evaluation time of r within s.
func (r *rule) evaluations(s span) span {
	s.From = max(s.From, 0)
	if s.empty() {
		return s
	}
	return span{roundUp(s.From, r.interval), s.To - s.To%r.interval}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"context"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
)

// previewLabel marks the selectors of previews, as in Grafana's Metrics Drilldown and our web UI.
// No series has this label, so matching it with the empty string does not change a result.
const previewLabel = "__ignore_usage__"

func isPreview(selector []*labels.Matcher) bool {
	return slices.ContainsFunc(selector, func(m *labels.Matcher) bool {
		return m.Name == previewLabel && m.Type == labels.MatchEqual
	})
}

type savedKey struct{}

// WithSaved marks the queries in ctx as those of a dashboard or an external rule.
func WithSaved(ctx context.Context) context.Context {
	return context.WithValue(ctx, savedKey{}, true)
}

// isSaved reports whether a dashboard or a rule is known to send the queries in ctx.
func isSaved(ctx context.Context) bool {
	return ctx.Value(savedKey{}) != nil || rules.FromOriginContext(ctx).Kind != ""
}

// selection is a selector in an expression.
type selection struct {
	matchers []*labels.Matcher
	// counted is true if the result of the expression does not depend on the selected values.
	counted bool
}

// isUse reports whether s uses its metrics. saved is true if a dashboard or rule has the query.
// readsValues is true if the query needs the sample values of any of its selectors.
func (s selection) isUse(saved, readsValues bool) bool {
	switch {
	case isPreview(s.matchers) && !saved: // A preview may have been copied with its marker.
		return false
	case !s.counted:
		return true
	case slices.ContainsFunc(s.matchers, listsNames): // count(kube_pod_info) counts pods.
		return true
	}
	// Counting a name pattern is usually a census, but it may also feed an alert or a join.
	return (saved || readsValues) && slices.ContainsFunc(s.matchers, isNamePattern)
}

func listsNames(m *labels.Matcher) bool {
	isList := m.Type == labels.MatchRegexp && len(m.SetMatches()) > 0
	return m.Name == model.MetricNameLabel && (m.Type == labels.MatchEqual || isList)
}

// isNamePattern reports whether m is a regular expression that aims at certain metrics.
func isNamePattern(m *labels.Matcher) bool {
	return m.Name == model.MetricNameLabel && m.Type == labels.MatchRegexp && !m.Matches(arbitraryName)
}

// onlyCounts reports whether the named function or aggregation ignores the values of its input.
func onlyCounts(name string) bool {
	return name == "count" || name == "group" || name == "count_over_time" || name == "present_over_time"
}

// appendSelections appends the selectors below node. counted is true if only the labels and times
// of node's result matter. That holds for its operands too, unless their values decide which series
// node returns.
func appendSelections(all []selection, node parser.Node, counted bool) []selection {
	switch n := node.(type) {
	case *parser.VectorSelector:
		return append(all, selection{n.LabelMatchers, counted})
	case *parser.BinaryExpr:
		counted = counted && !n.Op.IsComparisonOperator()
	case *parser.AggregateExpr:
		selectsByValue := n.Op == parser.TOPK || n.Op == parser.BOTTOMK || n.Op == parser.COUNT_VALUES
		counted = onlyCounts(n.Op.String()) || counted && !selectsByValue
	case *parser.Call:
		if n.Func.Name == "info" {
			return append(appendSelections(all, n.Args[0], counted), selection{matchers: infoSelector(n)})
		}
		mayBeParameter := n.Type() == parser.ValueTypeScalar
		counted = onlyCounts(n.Func.Name) || counted && !mayBeParameter
	}
	for child := range parser.ChildrenIter(node) {
		all = appendSelections(all, child, counted)
	}
	return all
}

var (
	targetInfo = labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "target_info")
	anyInfo    = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+_info")
)

// infoSelector returns the selector of the metrics that a call of info joins to its first argument.
func infoSelector(call *parser.Call) []*labels.Matcher {
	var names []*labels.Matcher
	if len(call.Args) > 1 {
		names = nameMatchers(slices.Concat(parser.ExtractSelectors(call.Args[1])...))
	}
	isPositive := func(m *labels.Matcher) bool { return m.Type == labels.MatchEqual || m.Type == labels.MatchRegexp }
	switch {
	case len(names) == 0:
		return []*labels.Matcher{targetInfo}
	case slices.ContainsFunc(names, isPositive):
		return names
	}
	return append(names, anyInfo)
}

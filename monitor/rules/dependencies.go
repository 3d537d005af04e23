// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
)

// groupAccess describes the series that a group may read and write. It considers labels as well as
// names, because generated groups, such as those for SLOs, often differ only in a label.
type groupAccess struct {
	reads  []labels.Selector
	writes []seriesPattern
}

// seriesPattern is what all series of a rule have in common.
type seriesPattern struct {
	name  string
	fixed labels.Labels
	// copied holds the labels that have the matcher's value unless the expression drops them.
	copied []*labels.Matcher
}

func (a *groupAccess) add(rule rules.Rule, selectors []labels.Selector) {
	for _, selector := range selectors {
		nameFirst := slices.Clone(selector)
		slices.Reverse(nameFirst) // The parser puts the name last, but it rules out the most.
		a.reads = append(a.reads, nameFirst)
	}
	pattern := seriesPattern{name: rule.Name(), fixed: rule.Labels()}
	if len(selectors) > 0 && !createsLabels(rule.Query()) {
		pattern.copied = slices.DeleteFunc(commonEqualities(selectors), func(m *labels.Matcher) bool {
			return m.Name == model.MetricNameLabel || m.Name == alertStateLabel || rule.Labels().Has(m.Name)
		})
	}
	if _, isAlert := rule.(*rules.AlertingRule); isAlert {
		fixed := labels.NewBuilder(rule.Labels()).Del(alertStateLabel)
		rule.Labels().Range(func(l labels.Label) {
			if strings.Contains(l.Value, "{{") {
				fixed.Del(l.Name)
			}
		})
		pattern.name, pattern.fixed = "ALERTS", fixed.Set(labels.AlertName, rule.Name()).Labels()
		a.writes = append(a.writes, seriesPattern{"ALERTS_FOR_STATE", pattern.fixed, pattern.copied})
	}
	a.writes = append(a.writes, pattern)
}

const alertStateLabel = "alertstate"

// createsLabels reports whether expr may set a label. Every such function or aggregation takes the
// label's name as a string, except for info, for which selectorsOf returns an empty selector.
func createsLabels(expr parser.Expr) (creates bool) {
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		_, isString := node.(*parser.StringLiteral)
		creates = creates || isString
		return nil
	})
	return creates
}

// commonEqualities returns the equality matchers that all selectors have.
func commonEqualities(selectors []labels.Selector) []*labels.Matcher {
	common := slices.Clone(selectors[0])
	for _, selector := range selectors {
		common = slices.DeleteFunc(common, func(m *labels.Matcher) bool {
			return !slices.ContainsFunc(selector, func(other *labels.Matcher) bool {
				return other.Type == labels.MatchEqual && other.Name == m.Name && other.Value == m.Value
			})
		})
	}
	return common
}

// dependsOn reports whether a may read a series that writer writes, or seems to write one too. A
// sample of writer would then be rejected as out of order if it came second.
func (a *groupAccess) dependsOn(writer groupAccess) bool {
	for i := range writer.writes {
		written := &writer.writes[i]
		reads := func(selector labels.Selector) bool { return !slices.ContainsFunc(selector, written.contradicts) }
		if slices.ContainsFunc(a.reads, reads) || slices.ContainsFunc(a.writes, written.resembles) {
			return true
		}
	}
	return false
}

// resembles reports whether no label tells two patterns apart.
func (p *seriesPattern) resembles(other seriesPattern) bool {
	if p.name != other.name || slices.ContainsFunc(other.copied, p.contradicts) {
		return false
	}
	same := true
	other.fixed.Range(func(l labels.Label) {
		same = same && (!p.fixed.Has(l.Name) || p.fixed.Get(l.Name) == l.Value)
	})
	return same
}

// contradicts reports whether m matches no series of the pattern.
func (p *seriesPattern) contradicts(m *labels.Matcher) bool {
	if m.Name == model.MetricNameLabel {
		return !m.Matches(p.name)
	}
	if p.fixed.Has(m.Name) {
		return !m.Matches(p.fixed.Get(m.Name))
	}
	return slices.ContainsFunc(p.copied, func(c *labels.Matcher) bool {
		return c.Name == m.Name && !m.Matches(c.Value) && !m.Matches("")
	})
}

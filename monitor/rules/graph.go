// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
)

// ruleGraph tells which rules may read the results of which others. It is immutable.
type ruleGraph struct {
	groups  *[]*rules.Group
	groupOf map[rules.Rule]*rules.Group
	writers map[string][]ruleWriter // By the rule's name.
	// patterns has what each rule writes, and readNames the metrics that rules read. Both are by
	// metric name, and "" stands for any metric.
	patterns  map[string][]rulePattern
	readNames map[string]bool
}

type rulePattern struct {
	rule rules.Rule
	seriesPattern
}

type ruleWriter struct {
	rule   rules.Rule
	copied []*labels.Matcher // See seriesPattern.
}

func newRuleGraph(groups *[]*rules.Group) *ruleGraph {
	r := &ruleGraph{
		groups: groups, groupOf: map[rules.Rule]*rules.Group{}, writers: map[string][]ruleWriter{},
		patterns: map[string][]rulePattern{}, readNames: map[string]bool{},
	}
	for _, g := range *groups {
		for _, rule := range g.Rules() {
			r.groupOf[rule] = g
			var access groupAccess
			access.add(rule, selectorsOf(rule.Query()))
			r.writers[rule.Name()] = append(r.writers[rule.Name()], ruleWriter{rule, access.writes[0].copied})
			for _, written := range access.writes {
				for _, name := range []string{written.name, ""} {
					r.patterns[name] = append(r.patterns[name], rulePattern{rule, written})
				}
			}
			for _, selector := range access.reads {
				r.readNames[metricOf(orTargetInfo(selector))] = true
			}
		}
	}
	return r
}

// currentGraph returns the graph of the running groups.
func (t *term) currentGraph() *ruleGraph {
	graph, groups := t.graph.Load(), t.ruleGroups.Load()
	if graph == nil || graph.groups != groups {
		graph = newRuleGraph(groups)
		t.graph.Store(graph)
	}
	return graph
}

// metricOf returns the name of the only metric that a selector can match, or "".
func metricOf(selector labels.Selector) string {
	for _, m := range selector {
		if m.Name == model.MetricNameLabel && m.Type == labels.MatchEqual {
			return m.Value
		}
	}
	return ""
}

// possibleWriters returns the rules whose results a selector may match, even if they have none yet.
func (r *ruleGraph) possibleWriters(selector labels.Selector) (writers []rules.Rule) {
	selector = orTargetInfo(selector)
	for _, w := range r.patterns[metricOf(selector)] {
		if !slices.ContainsFunc(selector, w.contradicts) {
			writers = append(writers, w.rule)
		}
	}
	return writers
}

// inputsOf returns the rules whose results a rule may read.
func (r *ruleGraph) inputsOf(rule rules.Rule) (inputs []rules.Rule) {
	for _, selector := range selectorsOf(rule.Query()) {
		inputs = append(inputs, r.possibleWriters(selector)...)
	}
	return inputs
}

// isRead reports whether any rule may read the results of a rule.
func (r *ruleGraph) isRead(rule rules.Rule) bool {
	if _, ok := rule.(*rules.AlertingRule); ok {
		return r.readNames[""] || r.readNames["ALERTS"] || r.readNames["ALERTS_FOR_STATE"]
	}
	return r.readNames[""] || r.readNames[rule.Name()]
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"iter"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

// selectorsOf returns selectors that match every series that expr can read. Prometheus's own
// analysis of rule dependencies misses info(), and gives up at a selector without a metric name.
func selectorsOf(expr parser.Expr) []labels.Selector {
	var selectors []labels.Selector
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		switch n := node.(type) {
		case *parser.VectorSelector:
			selectors = append(selectors, n.LabelMatchers)
		case *parser.Call:
			if n.Func.Name == "info" { // It builds a selector at run time.
				selectors = append(selectors, labels.Selector{})
			}
		}
		return nil
	})
	return selectors
}

// seriesIndex is a set of series, by metric name and then by the hash of their labels.
type seriesIndex map[string]map[uint64]labels.Labels

// add adds a series. It returns false instead if the index has a series with that name and hash.
func (x seriesIndex) add(ls labels.Labels) bool {
	name, hash := ls.Get(model.MetricNameLabel), ls.Hash()
	series := x[name]
	if _, exists := series[hash]; exists {
		return false
	}
	if series == nil {
		series = map[uint64]labels.Labels{}
		x[name] = series
	}
	series[hash] = ls
	return true
}

// has reports whether the index has a series with the name and hash of ls.
func (x seriesIndex) has(ls labels.Labels) bool {
	if len(x) == 0 {
		return false
	}
	_, exists := x[ls.Get(model.MetricNameLabel)][ls.Hash()]
	return exists
}

// remove removes the series with the name and hash of ls, if there is one.
func (x seriesIndex) remove(ls labels.Labels) {
	if len(x) > 0 {
		delete(x[ls.Get(model.MetricNameLabel)], ls.Hash())
	}
}

// matches reports whether the selector matches a series of the index.
func (x seriesIndex) matches(selector labels.Selector) bool {
	for range x.matching(selector) {
		return true
	}
	return false
}

// matching returns the series that the selector matches.
func (x seriesIndex) matching(selector labels.Selector) iter.Seq[labels.Labels] {
	return func(yield func(labels.Labels) bool) {
		for name, series := range x {
			if slices.ContainsFunc(selector, func(m *labels.Matcher) bool { return m.Name == model.MetricNameLabel && !m.Matches(name) }) {
				continue
			}
			for _, ls := range series {
				if selector.Matches(ls) && !yield(ls) {
					return
				}
			}
		}
	}
}

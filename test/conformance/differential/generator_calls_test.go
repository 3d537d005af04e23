// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// The functions come from the parser, so that those of a newer Prometheus are covered at once.
var (
	scalarFunctions    = functionsWhere(func(f *parser.Function) bool { return f.ReturnType == parser.ValueTypeScalar })
	rangeFunctions     = functionsWhere(takesMatrix)
	vectorFunctions    = functionsWhere(func(f *parser.Function) bool { return f.ReturnType == parser.ValueTypeVector && !takesMatrix(f) })
	histogramFunctions = functionsWhere(func(f *parser.Function) bool { return strings.HasPrefix(f.Name, "histogram_") })
)

func takesMatrix(f *parser.Function) bool { return slices.Contains(f.ArgTypes, parser.ValueTypeMatrix) }

func functionsWhere(keep func(*parser.Function) bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(parser.Functions)), func(name string) bool { return !keep(parser.Functions[name]) })
}

func (g generator) rangeCall(depth int) expr {
	if g.oneIn(3) {
		return g.call(oneOf(g.random, "rate", "rate", "increase"), depth)
	}
	return g.call(oneOf(g.random, rangeFunctions...), depth)
}

func (g generator) anyCall(depth int) expr {
	if g.oneIn(8) { // These functions treat a selector differently from other operands.
		return g.stepwise(compose("%s(%s)", oneOf(g.random, "timestamp", "start_timestamp", "absent"), g.instantSelector()))
	}
	return g.call(oneOf(g.random, vectorFunctions...), depth)
}

func (g generator) histogramCall(depth int) expr {
	g.metrics = histogramMetrics
	return g.call(oneOf(g.random, "histogram_quantile", oneOf(g.random, histogramFunctions...), oneOf(g.random, histogramFunctions...)), depth)
}

func (g generator) labelCall(depth int) expr {
	return g.call(oneOf(g.random, "label_replace", "label_replace", "label_join", "info"), depth)
}

func (g generator) call(name string, depth int) expr {
	switch name {
	case "label_replace":
		return g.relabel(name, depth, `"new", "$1", "instance", "i(.)"`,
			`"instance", "same", "", ""`, `"__name__", "renamed", "", ""`, `"version", "", "", ""`, `"job", "$1", "__name__", "(.+)"`, `"a", "", "", "("`)
	case "label_join":
		return g.relabel(name, depth, `"joined", "-", "__name__", "job"`, `"instance", "", "job", "group"`, `"__name__", "_", "job"`)
	case "info":
		selector := oneOf(g.random, "", `, {version=~".+"}`, `, {version="2"}`, `, {__name__="build_info"}`)
		return compose("info(%s%s)", g.operand(depth), selector).with(shuffled)
	}
	f := parser.Functions[name]
	e := compose("%s(%s)", name, g.arguments(f, depth))
	switch name {
	case "histogram_quantile", "histogram_quantiles", "histogram_fraction":
		e = e.withIf(e.has(classicBuckets), shuffled).withIf(e.has(histograms), seesEmptyBuckets)
	case "changes":
		e = e.withIf(e.has(histograms), seesEmptyBuckets)
	}
	switch {
	case f.ReturnType == parser.ValueTypeScalar:
		return e
	case takesMatrix(f):
		return g.droppingName(e)
	}
	return g.stepwise(e)
}

// relabel calls a label function with arguments that keep series distinct, or that may merge them.
func (g generator) relabel(name string, depth int, distinct string, merging ...string) expr {
	in := g.operand(depth)
	// The first of the merged series decides whether their name is dropped.
	if g.delayedName && in.has(shuffled) || g.oneIn(2) {
		return compose("%s(%s, %s)", name, in, distinct)
	}
	return g.stepwise(compose("%s(%s, %s)", name, in, oneOf(g.random, merging...)))
}

func (g generator) arguments(f *parser.Function, depth int) (list expr) {
	types := f.ArgTypes
	if f.Variadic != 0 && g.oneIn(3) {
		types = types[:len(types)-1]
	}
	separator := ""
	for _, valueType := range types {
		var arg expr
		switch valueType {
		case parser.ValueTypeVector:
			arg = g.operand(depth)
		case parser.ValueTypeMatrix:
			arg = g.matrix(depth, g.rangeModifier(f.Name))
		case parser.ValueTypeScalar:
			arg = g.parameter(depth, "0.1", "0.5", "0.9", "0.99", oneOf(g.random, "0", "1", "2"))
		default:
			arg.text = oneOf(g.random, `"job"`, `"quantile"`)
		}
		list, separator = compose("%s%s%s", list, separator, arg), ", "
	}
	return list
}

// rangeModifier sometimes returns "anchored" or "smoothed", rarely for a function that rejects both.
func (g generator) rangeModifier(function string) string {
	if _, accepted := promql.AnchoredSafeFunctions[function]; accepted && g.oneIn(10) || g.oneIn(200) {
		return oneOf(g.random, " anchored", " smoothed")
	}
	return ""
}

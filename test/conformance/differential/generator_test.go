// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"fmt"
	"strings"
)

// generator builds random expressions for one range of steps. This file has the leaves.
type generator struct {
	random
	span        int64 // from the start to the end; only 0 makes the engine keep the order of series
	delayedName bool  // The feature promql-delayed-name-removal is enabled.
	// metrics, if not nil, are preferred by selectors.
	metrics []expr
}

var (
	floatMetrics = []expr{
		{text: "requests_total"},
		{text: "requests_total"},
		{text: "errors_total"},
		{text: "started_total"},
		{text: "gauge"},
		{text: "ties"},
		{text: "special"},
		{text: "special"},
		{text: "typed"},
		{text: "build_info"},
	}
	largeMetrics = []expr{
		{text: "wide_total"}, {text: "wide_total"}, {text: "wide_ties"}, {text: "long_total"}, {"wide_native", histograms},
	}
	histogramMetrics = []expr{
		{"native", histograms},
		{"native_float", histograms},
		{"native_gauge", histograms},
		{"native_custom", histograms},
		{"native_changing", histograms},
		{"mixed", histograms},
		{"classic_bucket", classicBuckets},
		{"classic_bucket", classicBuckets},
		{"broken_bucket", classicBuckets},
	}
	unusualMetrics = []expr{
		{text: "missing"},
		{text: "target_info"},
		{"old_name|new_name", manyNames},
		{"old_name|new_name", manyNames},
		{"(requests|errors)_total", manyNames},
		{"gauge|old_name|typed", manyNames},
		{"native|native_custom|ties", manyNames | histograms},
		{"native|classic_bucket", manyNames | histograms | classicBuckets},
	}
)

// stepwise marks the result of a node that Prometheus evaluates step by step. It collects the
// series of several steps in a map.
func (g generator) stepwise(e expr) expr { return e.withIf(g.span > 0, shuffled) }

// droppingName marks the result of a node that keeps the order, unless it has to merge series.
func (g generator) droppingName(e expr) expr {
	return e.withIf(g.span > 0 && e.has(manyNames), shuffled)
}

// vector returns an instant vector with about depth levels above its leaves.
func (g generator) vector(depth int) expr {
	if depth <= 0 {
		if g.oneIn(3) {
			return g.instantSelector()
		}
		return g.rangeCall(0)
	}
	return oneOf(g.random,
		g.aggregation, g.aggregation, g.aggregation, g.aggregation, g.aggregation,
		g.join, g.join, g.setOperation, g.scalarOperation, g.scalarOperation, g.unary,
		g.rangeCall, g.rangeCall, g.anyCall, g.anyCall, g.anyCall, g.histogramCall, g.histogramCall, g.labelCall,
	)(depth)
}

// operand returns an operand for a node at depth.
func (g generator) operand(depth int) expr { return g.vector(depth - oneOf(g.random, 1, 1, 2)) }

func (g generator) selector() expr {
	metrics := g.metrics
	if metrics == nil || g.oneIn(8) {
		metrics = oneOf(g.random, floatMetrics, floatMetrics, floatMetrics, floatMetrics, histogramMetrics, histogramMetrics, unusualMetrics)
	}
	metric, matcher := oneOf(g.random, metrics...), ""
	if g.oneIn(4) {
		matcher = oneOf(g.random, `job="j0"`, `instance="i1"`, `instance=~"i[2-5].*"`, `rare=""`, `rare!=""`, `group!="1"`, `instance!~"i0|"`)
	}
	switch {
	case metric.has(manyNames):
		return compose(`{__name__=~"%s",%s}`, metric, matcher)
	case matcher != "":
		return compose("%s{%s}", metric, matcher)
	}
	return metric
}

func (g generator) instantSelector() expr {
	if g.oneIn(25) {
		return compose("%s smoothed%s", g.selector(), g.timeModifiers())
	}
	return compose("%s%s", g.selector(), g.timeModifiers())
}

func (g generator) timeModifiers() (text string) {
	if g.oneIn(15) {
		text = " @ " + oneOf(g.random, "start()", "end()", fmt.Sprintf("%.3f", float64(dataStart+g.Int64N(dataSpan))/1000))
	}
	if g.oneIn(6) {
		text += " offset " + oneOf(g.random, "15s", "7m3s", "-3m", "1h", "1ms", "-1ms", "step()", "(1m * 2)")
	}
	return text
}

// matrix returns a subquery if depth is positive, and otherwise a range selector with the modifier.
func (g generator) matrix(depth int, modifier string) expr {
	// The cost of a subquery grows with the span, however few steps the query has.
	if depth > 0 && g.span <= 2*dataSpan {
		return g.subquery(depth)
	}
	window := oneOf(g.random, "30s", "1m", "106s1ms", "5m", "5m", "5m", "10m")
	if g.oneIn(6) {
		window = oneOf(g.random, "1ms", "15s", "1h", "step()+1s", "2*3m")
	}
	if g.span == 0 && g.oneIn(5) {
		window = oneOf(g.random, "4h", "100y")
	}
	return compose("%s[%s]%s%s", g.selector(), window, modifier, g.timeModifiers())
}

func (g generator) subquery(depth int) expr {
	window := oneOf(g.random, 20*second, 150*second, 465*second, 30*minute)
	inner := g
	inner.span += window
	step := oneOf(g.random, "", "46s", "2m", "5m")
	if inner.span < hour && g.oneIn(2) {
		step = oneOf(g.random, "15s", "30s", "20s1ms")
	}
	e := compose("(%s)[%ds:%s]%s", inner.operand(depth), window/second, step, g.timeModifiers())
	return e.withIf(e.has(shuffled), peakVaries)
}

func (g generator) scalar(depth int) expr {
	switch g.IntN(24) {
	case 0:
		return compose("scalar(%s)", g.operand(depth))
	case 1:
		return compose("scalar(count(%s))", g.operand(depth))
	case 2, 3:
		return g.call(oneOf(g.random, scalarFunctions...), depth)
	case 4:
		return compose("(%s %s %s)", g.scalar(depth), oneOf(g.random, arithmetic...), g.scalar(depth))
	case 5:
		return compose("(%s %s bool %s)", g.scalar(depth), oneOf(g.random, comparisons...), g.scalar(depth))
	case 6, 7, 8, 9:
		return expr{text: oneOf(g.random, "Inf", "-Inf", "NaN", "-0", "1e308", "5m", "time()", "(time() % 7)")}
	}
	return expr{text: oneOf(g.random, "0", "1", "1", "2", "-1", "0.5", "100")}
}

// parameter mostly returns one of the usual values, and sometimes any scalar.
func (g generator) parameter(depth int, usual ...string) expr {
	if g.oneIn(5) {
		return g.scalar(depth)
	}
	return expr{text: oneOf(g.random, usual...)}
}

func (g generator) labelList() string {
	names := make([]string, g.IntN(4))
	for i := range names {
		names[i] = oneOf(g.random, "job", "job", "instance", "instance", "group", "group", "le", "rare", "version", "__name__", "__type__")
	}
	return "(" + strings.Join(names, ", ") + ")"
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/kahansum"
)

// aggregations lists the aggregations that reduce each group to one series.
var aggregations = []parser.ItemType{
	parser.SUM, parser.AVG, parser.MIN, parser.MAX, parser.COUNT, parser.GROUP, parser.STDDEV, parser.STDVAR,
}

func (e *evaluator) aggregate(slot *parser.Expr, n *parser.AggregateExpr, g *grid) *vector {
	if n.Op == parser.COUNT_VALUES {
		return e.countValues(slot, n, g)
	}
	before, compute := e.held, e.reduce
	if n.Param != nil {
		e.holdScalar(n.Param, g)
	}
	if n.Op == parser.TOPK || n.Op == parser.BOTTOMK || n.Op == parser.LIMITK {
		compute = e.topK
	}
	v, reordered := e.evalAggregated(n, g)
	if v == nil {
		return nil
	}
	// Of equal annotations, the engine keeps the last, so those of the operand are merged first.
	var warnings annotations.Annotations
	t, samples := compute(n, v, reordered, &warnings), 0
	e.warnings.Merge(warnings)
	for _, c := range t.columns {
		samples += c.samples()
	}
	e.holdResult(before, samples)
	return e.replace(slot, t)
}

// group is the state of one output series of an aggregation.
type group struct {
	labels     labels.Labels
	sole       *column // takes the place of floats while the group has one series, if that is its result
	floats     cells[accumulator]
	histograms cells[*histogramAccumulator]
	magnitudes magnitudes
	members    []*column // takes the place of floats for a quantile
}

func (e *evaluator) reduce(n *parser.AggregateExpr, v *vector, reordered bool, warnings *annotations.Annotations) *table {
	var groups []group
	by := e.newGrouping(n.Grouping, !n.Without)
	histograms := &histogramAggregation{evaluator: e, grid: v.grid, op: n.Op, position: n.Expr.PositionRange(), warnings: warnings}
	e.run(v, func(i int, c *column) {
		g, isNew := groupOf(by, &groups, v.labels[i])
		if reordered && !e.order.matters {
			g.magnitudes.add(c)
			e.order.matters = g.magnitudes.orderMatters(n.Op)
		}
		if isNew {
			e.startGroup(v.grid, v.labels[i], c)
			g.labels = by.labelsOf(v.labels[i])
			e.allocate(groupBytes(g.labels))
			if aggregatesToItself(n.Op, c) {
				g.sole = e.clone(c)
				return
			}
		}
		if n.Op == parser.QUANTILE {
			g.members = append(g.members, e.clone(c))
			histograms.add(g, nil, v.labels[i], c)
			return
		}
		if g.sole != nil {
			accumulate(n.Op, g.floats.cover(e, v.grid, g.sole.first, g.sole.end()), g.sole.values)
			e.allocate(-g.sole.bytes())
			g.sole = nil
		}
		floats := g.floats.cover(e, v.grid, c.first, c.end())
		accumulate(n.Op, floats, c.values)
		if len(c.histograms) > 0 {
			histograms.add(g, floats, v.labels[i], c)
		}
	})
	t := e.newTable(v.grid, len(groups))
	for i := range groups {
		e.interrupt()
		g := &groups[i]
		if g.sole != nil {
			t.add(g.labels, g.sole)
			continue
		}
		if g.members != nil {
			t.add(g.labels, e.quantiles(scalarAt(n.Param, 0), g.members))
			continue
		}
		c := e.newColumn(g.floats.first, len(g.floats.values))
		for k := range c.values {
			c.values[k] = g.floats.values[k].result(n.Op)
		}
		histograms.finish(g, c)
		t.add(g.labels, c)
		*g = group{}
	}
	return t
}

// quantiles returns the q-quantile of the floats in columns at each step.
func (e *evaluator) quantiles(q float64, columns []*column) *column {
	first, end := extent(columns)
	out, values := e.newColumn(first, end-first), make([]float64, 0, len(columns))
	e.allocate(out.bytes())
	for i := range out.values {
		if i%16 == 15 {
			e.interrupt()
		}
		values = values[:0]
		for _, c := range columns {
			v := c.at(first + i)
			if !isAbsent(v) {
				values = append(values, v)
			}
		}
		out.values[i] = absent
		if len(values) > 0 {
			out.values[i] = quantile(q, values)
		}
	}
	return out
}

// aggregatesToItself reports whether c is the result for a group without other series. Such groups
// are common, because dashboards aggregate to drop labels and to guard joins against duplicates.
func aggregatesToItself(op parser.ItemType, c *column) bool {
	if len(c.histograms) > 0 {
		return false
	}
	if op == parser.SUM { // A sum starts at 0, and 0 + -0 is 0.
		return !slices.ContainsFunc(c.values, func(v float64) bool { return math.Float64bits(v) == 1<<63 })
	}
	return op == parser.MIN || op == parser.MAX || op == parser.TOPK || op == parser.BOTTOMK || op == parser.LIMITK
}

// accumulator aggregates the floats of one group at one step.
type accumulator struct {
	value float64
	// extra is the compensation of a Kahan sum, or the mean for a variance.
	extra float64
	count int32
	// isMean is set if value is a running mean, because the sum for an average has overflowed.
	isMean bool
}

func accumulate(op parser.ItemType, all []accumulator, values []float64) {
	all = all[:len(values)]
	if op == parser.SUM { // The most common aggregation has a loop of its own.
		for i, v := range values {
			a := &all[i]
			if sum, missed := twoSum(a.value, v); math.Abs(sum) < maxTwoSum {
				a.value, a.extra, a.count = sum, a.extra+missed, 1
			} else if !isAbsent(v) {
				a.value, a.extra = kahansum.Inc(v, a.value, a.extra)
				a.count = 1
			}
		}
		return
	}
	for i, v := range values {
		if isAbsent(v) {
			continue
		}
		a := &all[i]
		switch a.count++; op {
		case parser.MIN:
			if a.count == 1 || v < a.value || math.IsNaN(a.value) {
				a.value = v
			}
		case parser.MAX:
			if a.count == 1 || v > a.value || math.IsNaN(a.value) {
				a.value = v
			}
		case parser.AVG:
			a.addToAverage(v)
		case parser.STDDEV, parser.STDVAR:
			delta := v - a.extra
			a.extra += delta / float64(a.count)
			a.value += delta * (v - a.extra)
		}
	}
}

// maxTwoSum is a sum below which no intermediate result of twoSum overflows.
const maxTwoSum = 1e300

// twoSum is Knuth's TwoSum. It finds the same rounding error as kahansum.Inc, without a branch.
func twoSum(a, b float64) (sum, missed float64) {
	sum = a + b
	part := sum - a
	return sum, (a - (sum - part)) + (b - part)
}

// addToAverage adds v, which has been counted.
func (a *accumulator) addToAverage(v float64) {
	n := float64(a.count)
	if !a.isMean {
		if sum, lost := kahansum.Inc(v, a.value, a.extra); !math.IsInf(sum, 0) || n == 1 {
			a.value, a.extra = sum, lost
			return
		}
		a.value, a.extra, a.isMean = a.value/(n-1), a.extra/(n-1), true
	}
	weight := (n - 1) / n
	a.value, a.extra = kahansum.Inc(v/n, weight*a.value, weight*a.extra)
}

func (a *accumulator) result(op parser.ItemType) float64 {
	switch n := float64(a.count); {
	case n == 0:
		return absent
	case op == parser.SUM, a.isMean:
		return a.value + a.extra
	case op == parser.AVG:
		return a.value/n + a.extra/n
	case op == parser.COUNT:
		return n
	case op == parser.GROUP:
		return 1
	case op == parser.STDVAR:
		return a.value / n
	case op == parser.STDDEV:
		return math.Sqrt(a.value / n)
	}
	return a.value
}

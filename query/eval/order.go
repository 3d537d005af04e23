// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"cmp"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

// Order describes the order in which series have reached the aggregations of an evaluation. Behind a
// join or another aggregation, it depends on the time range, and it can decide rounding and ties.
type Order struct {
	// matters is false if every order gives the same result.
	matters bool
	// hash is 0 for the order of the storage. Ranges with the same hash, unless that is unstable, have
	// the same order as any range of their steps.
	hash uint64
}

const unstable = math.MaxUint64

// UnknownOrder is the Order of an evaluation that has not been tracked.
var UnknownOrder = Order{true, unstable}

// Union returns the Order of the steps of two evaluations.
func (o Order) Union(other Order) Order {
	if o.hash != other.hash {
		o.hash = unstable
	}
	return Order{o.matters || other.matters, o.hash}
}

// DependsOnRange reports whether the steps may have other values in another range of those steps.
func (o Order) DependsOnRange() bool { return o == UnknownOrder }

// orderTracker computes an Order.
type orderTracker struct {
	Order
	active  bool   // whether an aggregation above the current node can depend on the order
	operand uint64 // hash for the operand of the innermost aggregation, so far
}

func mixHashes(a, b uint64) uint64 {
	if a == unstable || b == unstable {
		return unstable
	}
	return a*0x9e3779b97f4a7c15 + b
}

// evalAggregated evaluates the operand of n. If reordered is set, n must report whether the order
// matters.
func (e *evaluator) evalAggregated(n *parser.AggregateExpr, g *grid) (v *vector, reordered bool) {
	if !e.TrackOrder || n.Op == parser.COUNT || n.Op == parser.GROUP {
		return e.eval(&n.Expr, g), false
	}
	o, outer := &e.order, e.order
	o.active, o.operand = true, 0
	v = e.eval(&n.Expr, g)
	reordered, o.hash = o.operand != 0, mixHashes(o.hash, o.operand)
	o.active, o.operand = outer.active, mixHashes(outer.operand, o.operand)
	return v, reordered
}

// startGroup records that the series ls is the first of a group, which decides the position of that
// group. The series is the first in every part of the range only if its columns have no gaps.
func (e *evaluator) startGroup(g *grid, ls labels.Labels, columns ...*column) {
	if !e.order.active || e.order.operand == unstable {
		return
	}
	e.order.operand = mixHashes(e.order.operand, ls.Hash())
	for _, c := range columns {
		dense := len(c.values) == g.steps
		for i := 0; dense && i < g.steps; i++ {
			dense = c.hasPoint(i)
		}
		if !dense {
			e.order.operand = unstable
		}
	}
}

// magnitudes bounds the absolute values in a group, apart from zeros, infinities and NaNs, whose
// effect on a sum is the same in any order.
type magnitudes struct {
	series, low, high        float64
	negativeZero, histograms bool
}

func (m *magnitudes) add(c *column) {
	m.series++
	m.histograms = m.histograms || len(c.histograms) > 0
	for _, v := range c.values {
		switch size := math.Abs(v); {
		case size == 0:
			m.negativeZero = m.negativeZero || math.Signbit(v)
		case size < m.low:
			m.low = size
		case size > m.high && !math.IsInf(size, 1):
			m.low, m.high = cmp.Or(m.low, size), size
		}
	}
}

// orderMatters reports whether the result of op for the group may depend on the order of its series.
func (m *magnitudes) orderMatters(op parser.ItemType) bool {
	switch {
	case m.series < 2:
		return false
	case m.histograms:
		return true
	case op == parser.MIN, op == parser.MAX:
		return m.negativeZero // It ties with 0.
	case op == parser.SUM:
		// A Kahan sum adds up its rounding errors. Each is at most series*high/2^53, and a multiple of a
		// power of two above low/2^53. If their total fits into 53 bits, it is exact, so the result is
		// the correctly rounded sum in any order.
		bound := m.series * m.series * m.high
		return bound > m.low*(1<<52) || bound > maxTwoSum
	}
	return true
}

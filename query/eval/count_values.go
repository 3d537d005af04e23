// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

func (e *evaluator) countValues(slot *parser.Expr, n *parser.AggregateExpr, g *grid) *vector {
	before := e.held
	v := e.eval(&n.Expr, g)
	if v == nil {
		return nil
	}
	e.order.operand = unstable // A series takes its place at the first step that has its value.
	type counter struct {
		labels labels.Labels
		cells[float64]
	}
	type group struct {
		labels  labels.Labels
		byValue map[uint64]*counter
	}
	var (
		groups   []group
		counters []*counter
	)
	name := n.Param.(*parser.StringLiteral).Val
	by, b, counts := e.newGrouping(n.Grouping, !n.Without), labels.NewBuilder(labels.EmptyLabels()), newStepCounts(g)
	e.run(v, func(i int, c *column) {
		if len(c.histograms) > 0 {
			abandon()
		}
		counts.addInput(c)
		ls := v.labels[i]
		if ls.Has(name) {
			ls = labels.NewBuilder(ls).Del(name).Labels()
		}
		in, isNew := groupOf(by, &groups, ls)
		if isNew {
			*in = group{by.labelsOf(ls), map[uint64]*counter{}}
			e.allocate(groupBytes(in.labels))
		}
		var x *counter
		previous := math.Float64bits(absent)
		for k, f := range c.values {
			if isAbsent(f) {
				continue
			}
			if math.IsNaN(f) {
				f = math.NaN() // All have the same text.
			}
			key := math.Float64bits(f)
			if key != previous {
				x, previous = in.byValue[key], key
				if x == nil {
					b.Reset(in.labels)
					x = &counter{labels: b.Set(name, strconv.FormatFloat(f, 'f', -1, 64)).Labels()}
					in.byValue[key], counters = x, append(counters, x)
					e.allocate(groupBytes(x.labels))
				}
			}
			at := c.first + k - x.first
			if at >= 0 && at < len(x.values) {
				x.values[at]++
			} else {
				x.cover(e, g, c.first+k, c.first+k+1)[0]++
			}
		}
	})
	t := e.newTable(g, len(counters))
	for _, x := range counters {
		for k, count := range x.values {
			if count == 0 {
				x.values[k] = absent
			}
		}
		t.add(x.labels, &column{first: x.first, values: x.values})
	}
	e.holdTable(before, 0, counts, t)
	return e.replace(slot, t)
}

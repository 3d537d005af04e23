// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"math"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/kahansum"
)

// metadataLabels are ignored when series are grouped or matched by all other labels.
var metadataLabels = []string{model.MetricNameLabel, model.MetricTypeLabel, model.MetricUnitLabel}

func (p *Plan) compileAggregation(e *parser.AggregateExpr) *node {
	if !slices.Contains([]parser.ItemType{parser.SUM, parser.AVG, parser.MIN, parser.MAX, parser.COUNT, parser.GROUP}, e.Op) {
		return nil
	}
	input := p.compile(e.Expr)
	if input == nil {
		return nil
	}
	groups, groupOf, members := group(input.labels, e.Grouping, e.Without)
	return &node{groups, func(r *Run) evaluator {
		a := &aggregation{
			run: r, op: e.Op, groupOf: groupOf, members: members,
			input: input.start(r), scratch: r.newColumn(), firstWithPoints: make([]int, len(groups)),
		}
		if p.ordered[e] {
			r.orders[e] = a.firstWithPoints
		}
		return a.evaluate
	}}
}

// maxAccumulated is the number of values, over all groups and steps, up to which the input is read
// in its own order. That is sequential in blocks, which matters in object storage.
const maxAccumulated = 1 << 17

// aggregation is the state of an aggregation in one run.
type aggregation struct {
	run     *Run
	op      parser.ItemType
	groupOf []int
	members [][]int
	input   evaluator
	scratch []float64

	accumulators    []accumulator // One for each group, or one for the current group.
	firstWithPoints []int         // For each group, 1 plus the index of that input series, or 0.
}

func (a *aggregation) evaluate(group int, column []float64) {
	together := len(a.members)*len(column) <= maxAccumulated
	if a.accumulators == nil {
		a.accumulators = []accumulator{newAccumulator(a.op, len(column))}
		for together && len(a.accumulators) < len(a.members) {
			a.accumulators = append(a.accumulators, newAccumulator(a.op, len(column)))
		}
		for i := 0; together && i < len(a.groupOf); i++ {
			a.add(&a.accumulators[a.groupOf[i]], i)
		}
	}
	sum := &a.accumulators[0]
	if together {
		sum = &a.accumulators[group]
	} else {
		for _, i := range a.members[group] {
			a.add(sum, i)
		}
	}
	sum.finish(column)
	a.run.hold(countPoints(column))
	if sum.overflowed {
		a.run.fail(ErrUnsupported)
	}
}

// add adds the input series i to sum.
func (a *aggregation) add(sum *accumulator, i int) {
	if a.run.err != nil {
		return
	}
	a.input(i, a.scratch)
	sum.add(a.scratch)
	if first := &a.firstWithPoints[a.groupOf[i]]; *first == 0 && countPoints(a.scratch) > 0 {
		*first = i + 1
	}
}

// group returns the labels of the groups in order of first appearance, the group of each series,
// and the series of each group.
func group(all []labels.Labels, names []string, without bool) (groups []labels.Labels, groupOf []int, members [][]int) {
	if names = slices.Clone(names); without {
		names = append(names, metadataLabels...)
	}
	slices.Sort(names)
	var buf []byte
	byKey, b := map[string]int{}, labels.NewBuilder(labels.EmptyLabels())
	for i, ls := range all {
		buf = signature(buf, ls, names, !without)
		g, found := byKey[string(buf)]
		if !found {
			if b.Reset(ls); without {
				b.Del(names...)
			} else {
				b.Keep(names...)
			}
			g, groups, members = len(groups), append(groups, b.Labels()), append(members, nil)
			byKey[string(buf)] = g
		}
		groupOf, members[g] = append(groupOf, g), append(members[g], i)
	}
	return groups, groupOf, members
}

// signature encodes only the labels with the given names, or all others. names must be sorted.
func signature(buf []byte, ls labels.Labels, names []string, only bool) []byte {
	if only {
		return ls.BytesWithLabels(buf, names...)
	}
	return ls.BytesWithoutLabels(buf, names...)
}

// accumulator combines the columns of one group.
type accumulator struct {
	op         parser.ItemType
	values     []float64
	lost       []float64 // The compensation of Kahan summation.
	counts     []float64
	overflowed bool // The engine would have switched to an incremental mean.
}

func newAccumulator(op parser.ItemType, steps int) accumulator {
	all := make([]float64, 3*steps)
	return accumulator{op: op, values: all[:steps], lost: all[steps : 2*steps], counts: all[2*steps:]}
}

func (a *accumulator) add(column []float64) {
	values, lost, counts := a.values[:len(column)], a.lost[:len(column)], a.counts[:len(column)]
	for i, v := range column {
		if isAbsent(v) {
			continue
		}
		if counts[i]++; counts[i] == 1 {
			values[i] = v
			continue
		}
		switch a.op {
		case parser.SUM:
			// Knuth's TwoSum finds the same rounding error as kahansum.Inc, without a call or a
			// branch.
			old := values[i]
			sum := old + v
			part := sum - old
			if missed := (old - (sum - part)) + (v - part); !math.IsNaN(missed) && math.Abs(sum) < 1e300 {
				values[i], lost[i] = sum, lost[i]+missed
			} else {
				values[i], lost[i] = kahansum.Inc(v, old, lost[i])
			}
		case parser.AVG:
			values[i], lost[i] = kahansum.Inc(v, values[i], lost[i])
			a.overflowed = a.overflowed || math.IsInf(values[i], 0)
		case parser.MIN:
			if v < values[i] || math.IsNaN(values[i]) {
				values[i] = v
			}
		case parser.MAX:
			if v > values[i] || math.IsNaN(values[i]) {
				values[i] = v
			}
		}
	}
}

// finish writes the result to column, and empties a.
func (a *accumulator) finish(column []float64) {
	for i, n := range a.counts {
		switch {
		case n == 0:
			column[i] = absent
		case a.op == parser.SUM:
			column[i] = a.values[i] + a.lost[i]
		case a.op == parser.AVG:
			column[i] = a.values[i]/n + a.lost[i]/n
		case a.op == parser.COUNT:
			column[i] = n
		case a.op == parser.GROUP:
			column[i] = 1
		default:
			column[i] = a.values[i]
		}
	}
	clear(a.lost)
	clear(a.counts)
}

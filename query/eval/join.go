// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/schema"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

func (e *evaluator) binary(slot *parser.Expr, n *parser.BinaryExpr, g *grid) *vector {
	if n.VectorMatching == nil {
		return e.withScalar(n, g)
	}
	// Copying a selector into a table is wasted if the engine takes over right after it.
	if !implements(withoutParens(n.RHS)) || slices.ContainsFunc(n.VectorMatching.Include, schema.IsMetadataLabel) {
		e.evalOperands(n, g)
		return nil
	}
	before := e.held
	left := e.operand(&n.LHS, e.eval(&n.LHS, g))
	if left == nil {
		return nil
	}
	right := e.operand(&n.RHS, e.eval(&n.RHS, g))
	if right == nil {
		return nil
	}
	counts := countInputs(left, right)
	if !n.Op.IsSetOperator() {
		return e.join(n, left, right, before, counts)
	}
	t := e.setOperation(n, left, right)
	e.holdTable(before, 0, counts, t)
	return e.replace(slot, t)
}

func withoutParens(n parser.Expr) parser.Expr {
	if p, ok := n.(*parser.ParenExpr); ok {
		return withoutParens(p.Expr)
	}
	return n
}

// pair is a match of two series.
type pair struct{ many, one *column }

// join evaluates arithmetic or a comparison between two vectors of floats.
func (e *evaluator) join(n *parser.BinaryExpr, many, one *table, before int, inputs *stepCounts) *vector {
	op, g := operatorOf(n), many.grid
	if op.swapped = n.VectorMatching.Card == parser.CardOneToMany; op.swapped {
		many, one = one, many
	}
	if many.hasHistograms() || one.hasHistograms() {
		return nil
	}
	all, pairs, ok := e.match(n.VectorMatching, op.filters, many, one)
	if !ok {
		return nil
	}
	counts := []*stepCounts{inputs}
	return (&vector{grid: g, labels: all}).then(stage{
		start: func(*worker) func(int, *column) {
			outputs := newStepCounts(g)
			counts = append(counts, outputs)
			return func(i int, c *column) {
				first, end := g.steps, 0
				for _, p := range pairs[i] {
					from, to := commonSteps(p.many, p.one)
					first, end = min(first, from), max(end, to)
				}
				blank(c.extend(first, end))
				for _, p := range pairs[i] {
					from, to := commonSteps(p.many, p.one)
					op.apply(c.values[from-first:], p.many.values[from-p.many.first:to-p.many.first], p.one.values[from-p.one.first:], true)
				}
				outputs.addOutput(c)
			}
		},
		finish: func() { e.holdSteps(before, 0, counts...) },
	})
}

// match returns the labels and the pairs of each series in the result of a join. A series has
// several pairs if its operands are replaced over time, as in a restart of an exporter. ok is false
// if a match may be ambiguous at some step.
func (e *evaluator) match(m *parser.VectorMatching, keepsName bool, many, one *table) (all []labels.Labels, pairs [][]pair, ok bool) {
	type group struct{ many, one []int }
	var groups []group
	by := e.newGrouping(m.MatchingLabels, m.On)
	for i, ls := range one.labels {
		e.interrupt()
		g, _ := groupOf(by, &groups, ls)
		if !one.addDisjoint(&g.one, i) {
			return nil, nil, false
		}
	}
	b, results := labels.NewBuilder(labels.EmptyLabels()), &grouping{arena: e.scratch}
	for i, c := range many.columns {
		e.interrupt()
		index, found := by.find(many.labels[i])
		if !found {
			continue
		}
		if m.Card == parser.CardOneToOne && !many.addDisjoint(&groups[index].many, i) {
			return nil, nil, false
		}
		for _, k := range groups[index].one {
			if !overlap(c, one.columns[k]) {
				continue
			}
			ls := joinLabels(b, m, keepsName, many.labels[i], one.labels[k])
			result, isNew := groupOf(results, &pairs, ls)
			if isNew {
				e.startGroup(many.grid, many.labels[i], c, one.columns[k])
				all = seriesutil.Append(e.scratch, all, ls)
				e.allocate(2 * int(ls.ByteSize()))
			} else if slices.ContainsFunc(*result, func(p pair) bool { return p.many != c && overlap(p.many, c) }) {
				return nil, nil, false
			}
			*result = append(*result, pair{c, one.columns[k]})
		}
	}
	return all, pairs, true
}

// addDisjoint appends the series i to list, and reports whether it overlaps none of the others.
func (t *table) addDisjoint(list *[]int, i int) bool {
	overlaps := slices.ContainsFunc(*list, func(k int) bool { return overlap(t.columns[k], t.columns[i]) })
	*list = append(*list, i)
	return !overlaps
}

func commonSteps(a, b *column) (first, end int) { return max(a.first, b.first), min(a.end(), b.end()) }

// overlap reports whether both columns have a point at some step.
func overlap(a, b *column) bool {
	for step, end := commonSteps(a, b); step < end; step++ {
		if a.hasPoint(step-a.first) && b.hasPoint(step-b.first) {
			return true
		}
	}
	return false
}

func joinLabels(b *labels.Builder, m *parser.VectorMatching, keepsName bool, many, one labels.Labels) labels.Labels {
	if !keepsName {
		many = many.DropReserved(schema.IsMetadataLabel)
	}
	switch b.Reset(many); {
	case m.Card != parser.CardOneToOne:
	case m.On:
		b.Keep(m.MatchingLabels...)
	default:
		b.Del(m.MatchingLabels...)
	}
	for _, name := range m.Include {
		b.Set(name, one.Get(name)) // An empty value deletes the label.
	}
	return b.Labels()
}

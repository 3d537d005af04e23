// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

// operators lists the supported arithmetic operators.
var operators = map[parser.ItemType]func(a, b float64) float64{
	parser.ADD: func(a, b float64) float64 { return a + b },
	parser.SUB: func(a, b float64) float64 { return a - b },
	parser.MUL: func(a, b float64) float64 { return a * b },
	parser.DIV: func(a, b float64) float64 { return a / b },
}

func (p *Plan) compileBinary(e *parser.BinaryExpr) *node {
	if comparisons[e.Op] != nil {
		return p.compileComparison(e)
	}
	op, m := operators[e.Op], e.VectorMatching
	if op == nil {
		return nil
	}
	// From here on, main is the operand that supplies the labels.
	main, other := e.LHS, e.RHS
	if main.Type() == parser.ValueTypeScalar || m != nil && m.Card == parser.CardOneToMany {
		forward := op
		main, other, op = other, main, func(a, b float64) float64 { return forward(b, a) }
	}
	switch number, isNumber := constant(other); {
	case p.compile(main) == nil:
		return nil
	case isNumber:
		return withNumber(p.compile(main), number, op)
	case m == nil || m.FillValues.LHS != nil || m.FillValues.RHS != nil || p.compile(other) == nil:
		return nil
	}
	return join(p.compile(main), p.compile(other), m, op)
}

// constant returns the value of e if it is a number.
func constant(e parser.Expr) (float64, bool) {
	switch e := withoutParens(e).(type) {
	case *parser.StepInvariantExpr:
		return constant(e.Expr)
	case *parser.NumberLiteral:
		return e.Val, true
	}
	return 0, false
}

func withNumber(input *node, number float64, op func(a, b float64) float64) *node {
	all, distinct := withoutNames(input.labels)
	if !distinct {
		return nil
	}
	return mapPoints(input, all, number, op)
}

// mapPoints returns a node with the given labels that applies op, which may return absent, to each
// point of input and number.
func mapPoints(input *node, all []labels.Labels, number float64, op func(a, b float64) float64) *node {
	return &node{all, func(r *Run) evaluator {
		eval := input.start(r)
		r.hold(2 * r.steps) // The engine repeats the number for each step.
		return func(i int, column []float64) {
			eval(i, column)
			for k, v := range column {
				if !isAbsent(v) {
					column[k] = op(v, number)
				}
			}
			r.hold(countPoints(column))
		}
	}}
}

// join combines each series of many with the matching series of one. It returns nil if a match is
// ambiguous, because whether that is an error depends on the steps at which the series have points.
//
// Series without a match become output series without points. They are evaluated like all others,
// so that they count toward statistics and limits, as they do in the engine.
func join(many, one *node, m *parser.VectorMatching, op func(a, b float64) float64) *node {
	partners, uses := match(many.labels, one.labels, m)
	if partners == nil {
		return nil
	}
	n, b := &node{}, labels.NewBuilder(labels.EmptyLabels())
	for i, ls := range many.labels {
		partner := labels.EmptyLabels()
		if partners[i] >= 0 {
			partner = one.labels[partners[i]]
		}
		n.labels = append(n.labels, joinLabels(b, ls, partner, m))
	}
	var unmatched []int
	for i, ls := range one.labels {
		if uses[i] == 0 {
			unmatched, n.labels = append(unmatched, i), append(n.labels, joinLabels(b, ls, ls, m))
		}
	}
	if !areDistinct(n.labels) {
		return nil
	}
	n.start = func(r *Run) evaluator {
		evalMany := many.start(r)
		shared := sharedColumns{run: r, eval: one.start(r), scratch: r.newColumn(), uses: slices.Clone(uses), kept: map[int]sparseColumn{}}
		return func(i int, column []float64) {
			var other sparseColumn
			if i >= len(partners) {
				shared.eval(unmatched[i-len(partners)], column)
			} else if evalMany(i, column); partners[i] >= 0 {
				other = shared.get(partners[i])
			}
			other.combine(column, op)
			r.hold(countPoints(column))
		}
	}
	return n
}

// match returns, for each series of many, the index of its partner or -1, and for each series of
// one, the number of its partners. It returns nil if a match is ambiguous.
func match(many, one []labels.Labels, m *parser.VectorMatching) (partners, uses []int) {
	names := slices.Clone(m.MatchingLabels)
	if !m.On {
		names = append(names, metadataLabels...)
	}
	slices.Sort(names)
	var buf []byte
	bySignature := make(map[string]int, len(one))
	for i, ls := range one {
		buf = signature(buf, ls, names, m.On)
		if bySignature[string(buf)] = i; len(bySignature) <= i {
			return nil, nil
		}
	}
	partners, uses = make([]int, len(many)), make([]int, len(one))
	for i, ls := range many {
		buf = signature(buf, ls, names, m.On)
		partner, found := bySignature[string(buf)]
		if partners[i] = -1; found {
			if uses[partner]++; uses[partner] > 1 && m.Card == parser.CardOneToOne {
				return nil, nil
			}
			partners[i] = partner
		}
	}
	return partners, uses
}

func joinLabels(b *labels.Builder, main, partner labels.Labels, m *parser.VectorMatching) labels.Labels {
	b.Reset(main)
	b.Del(metadataLabels...)
	switch {
	case m.Card != parser.CardOneToOne:
	case !m.On:
		b.Del(m.MatchingLabels...)
	default:
		b.Keep(m.MatchingLabels...)
	}
	for _, name := range m.Include {
		b.Set(name, partner.Get(name)) // An empty value deletes the label.
	}
	return b.Labels()
}

// sparseColumn is a column without the absent steps at either end.
type sparseColumn struct {
	offset int
	values []float64
}

// combine replaces each value of column with the result of op for it and the value of c.
func (c sparseColumn) combine(column []float64, op func(a, b float64) float64) {
	blank(column[:c.offset])
	blank(column[c.offset+len(c.values):])
	column = column[c.offset:]
	for i, v := range c.values {
		if isAbsent(v) || isAbsent(column[i]) {
			column[i] = absent
		} else {
			column[i] = op(column[i], v)
		}
	}
}

// sharedColumns evaluates each column once, and keeps it until its last use.
type sharedColumns struct {
	eval    evaluator
	scratch []float64
	uses    []int // Remaining uses of each column.
	kept    map[int]sparseColumn
	run     *Run
	excess  int // By how many values the kept columns were larger than their points are in the engine.
}

// maxExcess limits the memory of kept columns with long gaps, which query admission does not
// reserve.
const maxExcess = 1 << 18

// get returns column i. The result is valid until the next call.
func (s *sharedColumns) get(i int) sparseColumn {
	c, found := s.kept[i]
	if !found {
		s.eval(i, s.scratch)
		for c.values = s.scratch; len(c.values) > 0 && isAbsent(c.values[0]); c.offset++ {
			c.values = c.values[1:]
		}
		for len(c.values) > 0 && isAbsent(c.values[len(c.values)-1]) {
			c.values = c.values[:len(c.values)-1]
		}
	}
	if s.uses[i]--; s.uses[i] == 0 {
		delete(s.kept, i)
	} else if !found {
		s.kept[i] = sparseColumn{c.offset, slices.Clone(c.values)}
		if s.excess += len(c.values) - 2*countPoints(c.values); s.excess > maxExcess {
			s.run.fail(ErrUnsupported)
		}
	}
	return c
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import "github.com/prometheus/prometheus/promql/parser"

// setOperation evaluates and, or and unless. It modifies the operands.
func (e *evaluator) setOperation(n *parser.BinaryExpr, left, right *table) *table {
	if n.Op != parser.LOR {
		return e.filter(n.VectorMatching, left, right, n.Op == parser.LAND)
	}
	e.order.operand = unstable // A series may be on the left in one range, and on the right in another.
	right = e.filter(n.VectorMatching, right, left, false)
	indexes := make(map[uint64]int, len(left.labels))
	for i, ls := range left.labels {
		indexes[ls.Hash()] = i
	}
	for k, ls := range right.labels {
		if i, found := indexes[ls.Hash()]; found {
			left.columns[i] = union(left.columns[i], right.columns[k])
			e.allocate(8 * len(left.columns[i].values))
		} else {
			left.add(ls, right.columns[k])
		}
	}
	return left
}

// filter returns the points of t that have a match in other, or those that have none.
func (e *evaluator) filter(m *parser.VectorMatching, t, other *table, keepMatched bool) *table {
	var groups []cells[bool]
	by := e.newGrouping(m.MatchingLabels, m.On)
	for i, c := range other.columns {
		e.interrupt()
		g, _ := groupOf(by, &groups, other.labels[i])
		present := g.cover(e, t.grid, c.first, c.end())
		for k := range present {
			present[k] = present[k] || c.hasPoint(k)
		}
	}
	out := e.newTable(t.grid, len(t.columns))
	for i, c := range t.columns {
		e.interrupt()
		var matched cells[bool]
		if index, found := by.find(t.labels[i]); found {
			matched = groups[index]
		}
		for k := range c.values {
			if matched.at(c.first+k) == keepMatched {
				continue
			}
			if c.values[k] = absent; k < len(c.histograms) {
				c.histograms[k] = nil
			}
		}
		out.add(t.labels[i], c)
	}
	return out
}

// union returns a column with the points of two columns that do not overlap.
func union(a, b *column) *column {
	out := &column{}
	blank(out.extend(min(a.first, b.first), max(a.end(), b.end())))
	for _, c := range []*column{a, b} {
		for i := range c.values {
			out.copyPoint(c.first+i-out.first, c, i)
		}
	}
	return out
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"cmp"
	"container/heap"
	"math"
	"sort"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// candidate is a point that is among the highest of its group so far.
type candidate struct {
	value  float64 // negated for bottomk
	series int32
	tied   bool // whether a point with the same value has been left out
}

// candidates is a heap with the lowest value first. Its operations decide ties, so they are those
// of the engine.
type candidates []candidate

func (h *candidates) Len() int      { return len(*h) }
func (h *candidates) Swap(i, j int) { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *candidates) Push(x any)    { *h = append(*h, x.(candidate)) }

func (h *candidates) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

func (h *candidates) Less(i, j int) bool { return engineLess((*h)[i].value, (*h)[j].value) }

// topK evaluates topk, bottomk and limitk.
func (e *evaluator) topK(n *parser.AggregateExpr, v *vector, reordered bool, warnings *annotations.Annotations) *table {
	e.order.operand = unstable // A series takes its place at the first step that selects it.
	type group struct {
		cells[candidates]
		sole       *column // takes the place of the cells while the group has one series
		soleSeries int
	}
	var groups []group
	by, k, sign := e.newGrouping(n.Grouping, !n.Without), int(scalarAt(n.Param, 0)), 1.0
	if n.Op == parser.BOTTOMK {
		sign = -1
	}
	offer := func(g *group, series int, c *column) {
		heaps, added := g.cover(e, v.grid, c.first, c.end()), 0
		for i, f := range c.values {
			switch h, x := &heaps[i], (candidate{sign * f, int32(series), false}); {
			case isAbsent(f):
			case len(*h) < k:
				*h, added = append(*h, x), added+1
				heap.Fix(h, len(*h)-1) // This is Push without its allocation.
			case n.Op == parser.LIMITK:
				e.order.matters = e.order.matters || reordered
			case (*h)[0].value < x.value || math.IsNaN((*h)[0].value) && !math.IsNaN(f):
				x, (*h)[0] = (*h)[0], x
				heap.Fix(h, 0)
				fallthrough
			case reordered: // x has been left out.
				(*h)[0].tied = (*h)[0].tied || cmp.Compare((*h)[0].value, x.value) == 0
			}
		}
		e.allocate(added * sampleBytes)
	}
	e.run(v, func(series int, c *column) {
		if histogramSamples(c.histograms...) > 0 {
			if n.Op == parser.LIMITK { // It keeps histograms.
				abandon()
			}
			warnings.Add(annotations.NewHistogramIgnoredInAggregationInfo(n.Op.String(), n.PosRange))
		}
		g, isNew := groupOf(by, &groups, v.labels[series])
		if isNew {
			e.allocate(groupBytes(v.labels[series]))
		}
		if isNew && aggregatesToItself(n.Op, c) {
			g.sole, g.soleSeries = e.clone(c), series
			return
		}
		if g.sole != nil {
			offer(g, g.soleSeries, g.sole)
			e.allocate(-g.sole.bytes())
			g.sole = nil
		}
		offer(g, series, c)
	})

	t, columns := e.newTable(v.grid, len(groups)), seriesutil.Make[*column](e.scratch, len(v.labels))
	for _, g := range groups {
		t.add(v.labels[g.soleSeries], g.sole)
		for i := range g.values {
			e.interrupt()
			if v.grid.steps == 1 && n.Op != parser.LIMITK {
				sort.Sort(sort.Reverse(&g.values[i]))
			}
			added := 0
			for _, x := range g.values[i] {
				e.order.matters = e.order.matters || reordered && x.tied
				c := columns[x.series]
				if c == nil {
					c = &column{first: g.first + i}
					columns[x.series], t.labels, t.columns = c, append(t.labels, v.labels[x.series]), append(t.columns, c)
				}
				added += g.first + i + 1 - c.end()
				c.extend(g.first+i, g.first+i+1)[0] = sign * x.value
			}
			e.allocate(8 * added)
		}
	}
	return t
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"slices"
	"sort"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// table is an instant vector expression whose columns are in memory. Each has at least one point.
type table struct {
	grid       *grid
	labels     []labels.Labels
	columns    []*column
	miscounted bool // see vector
}

// newTable returns an empty table with a capacity of n series.
func (e *evaluator) newTable(g *grid, n int) *table {
	return &table{grid: g, labels: seriesutil.Make[labels.Labels](e.scratch, n)[:0], columns: seriesutil.Make[*column](e.scratch, n)[:0]}
}

// add appends c, unless it has no points.
func (t *table) add(ls labels.Labels, c *column) {
	if c != nil && !c.isEmpty() {
		t.labels, t.columns = append(t.labels, ls), append(t.columns, c)
	}
}

func (t *table) hasHistograms() bool {
	return slices.ContainsFunc(t.columns, func(c *column) bool { return len(c.histograms) > 0 })
}

// operand returns the table for v, which is the vector for the expression in slot. It returns nil
// if the engine must take over.
func (e *evaluator) operand(slot *parser.Expr, v *vector) *table {
	if v == nil {
		return nil
	}
	t := e.tabulate(v)
	e.replace(slot, t)
	return t
}

// tabulate runs v.
func (e *evaluator) tabulate(v *vector) *table {
	if v.table != nil {
		return v.table
	}
	columns := seriesutil.Make[*column](e.scratch, len(v.labels))
	e.collect(v, func(i int, c *column) {
		e.allocate(groupBytes(v.labels[i]))
		columns[i] = e.clone(c)
	})
	t := e.newTable(v.grid, len(columns))
	t.miscounted = v.miscounted
	for i, c := range columns {
		t.add(v.labels[i], c)
	}
	return t
}

// replace makes t the value of the expression in slot, and returns a vector that reads it.
func (e *evaluator) replace(slot *parser.Expr, t *table) *vector {
	parser.Inspect(*slot, func(n parser.Node, _ []parser.Node) error {
		if v, ok := n.(*parser.VectorSelector); ok {
			delete(e.operands, v)
		}
		return nil
	})
	// Annotations quote the position. The parentheses hide the selector from functions such as
	// timestamp, which treat one specially.
	selector := &parser.VectorSelector{PosRange: (*slot).PositionRange()}
	*slot, e.operands[selector] = &parser.ParenExpr{Expr: selector, PosRange: selector.PosRange}, t
	return t.vector()
}

// vector returns a vector that reads t.
func (t *table) vector() *vector {
	read := func(*worker) func(int, *column) { return func(i int, c *column) { c.copyFrom(t.columns[i]) } }
	return &vector{grid: t.grid, labels: t.labels, stages: []stage{{start: read}}, table: t, miscounted: t.miscounted}
}

// handOver returns the series of the tables that the engine needs.
func (e *evaluator) handOver() map[*parser.VectorSelector]Operand {
	out := make(map[*parser.VectorSelector]Operand, len(e.operands))
	for selector, t := range e.operands {
		if t.miscounted {
			abandon()
		}
		o := Operand{Series: make([]storage.Series, len(t.columns))}
		for i, c := range t.columns {
			o.Series[i] = &columnSeries{t.labels[i], t.grid, c}
			countSelected(t.grid.samples, c, -1)
			o.Bytes += int64(c.bytes())
		}
		out[selector], e.series = o, e.series-int64(len(o.Series))
	}
	return out
}

// instantResult returns the result of an instant query.
func (e *evaluator) instantResult(v *vector) promql.Vector {
	out := promql.Vector{}
	e.run(v, func(i int, c *column) {
		s := promql.Sample{Metric: v.labels[i], T: v.grid.start, F: c.values[0]}
		if h := c.histogram(0); h != nil {
			s.F, s.H = 0, h.Copy()
			e.allocate(h.Size())
		}
		if len(out) == cap(out) {
			out = slices.Grow(out, min(len(v.labels)-i, 3*len(out)+16))
		}
		out = append(out, s)
	})
	return out
}

// rangeResult returns the result of a range query.
func (e *evaluator) rangeResult(v *vector) promql.Matrix {
	out := make(promql.Matrix, len(v.labels))
	e.collect(v, func(i int, c *column) {
		s, floats := promql.Series{Metric: v.labels[i]}, c.countFloats()
		e.allocate(sampleBytes * (floats + histogramSamples(c.histograms...)))
		if floats > 0 {
			s.Floats = make([]promql.FPoint, 0, floats)
		}
		for k, f := range c.values {
			if t := v.grid.time(c.first + k); !isAbsent(f) {
				s.Floats = append(s.Floats, promql.FPoint{T: t, F: f})
			} else if h := c.histogram(k); h != nil {
				s.Histograms, c.histograms[k] = append(s.Histograms, promql.HPoint{T: t, H: h}), nil
			}
		}
		out[i] = s
	})
	out = slices.DeleteFunc(out, func(s promql.Series) bool { return s.Floats == nil && s.Histograms == nil })
	sort.Sort(out)
	return out
}

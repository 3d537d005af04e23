// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"slices"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/parser/posrange"
	"github.com/prometheus/prometheus/util/annotations"
)

func (e *evaluator) histogramQuantile(slot *parser.Expr, n *parser.Call, g *grid) *vector {
	before, q, position := e.held, scalarAt(n.Args[0], 0), n.Args[1].PositionRange()
	e.holdScalar(n.Args[0], g)
	v := e.eval(&n.Args[1], g)
	if v == nil {
		return nil
	}
	if !slices.ContainsFunc(v.labels, func(ls labels.Labels) bool { return ls.Has(labels.BucketLabel) }) {
		return e.mapPoints(e.dropNames(v), before, scalars{leading: 1}, func(w *worker) func(int, *column) {
			return func(_ int, c *column) { nativeQuantiles(w, q, position, c) }
		})
	}
	buckets := e.operand(&n.Args[1], v)
	if buckets == nil || buckets.hasHistograms() {
		return nil
	}
	t := e.classicQuantiles(q, buckets)
	if t == nil {
		return nil
	}
	e.holdTable(before, 1, countInputs(buckets), t)
	return e.replace(slot, t)
}

// nativeQuantiles replaces the histograms of c with their quantiles, and drops its floats.
func nativeQuantiles(w *worker, q float64, position posrange.PositionRange, c *column) {
	if c.countFloats() > 0 {
		w.warnings.Add(annotations.NewBadBucketLabelWarning("", "", position))
		blank(c.values)
	}
	for i, h := range c.histograms {
		if h != nil {
			var warnings annotations.Annotations
			if c.values[i], warnings = promql.HistogramQuantile(q, h, "", position); warnings != nil {
				w.warnings.Merge(warnings)
			}
		}
	}
	c.dropHistograms()
}

// classicHistogram holds the bucket series of one histogram.
type classicHistogram struct {
	labels  labels.Labels
	bounds  []float64
	columns []*column
}

// classicQuantiles returns the quantiles of the histograms in buckets. It returns nil if they need
// an annotation or may be an error.
func (e *evaluator) classicQuantiles(q float64, buckets *table) *table {
	var all []classicHistogram
	by := &grouping{names: []string{labels.BucketLabel}, arena: e.scratch}
	for i, ls := range buckets.labels {
		bound, err := strconv.ParseFloat(ls.Get(labels.BucketLabel), 64)
		if err != nil || math.IsNaN(bound) {
			return nil
		}
		h, isNew := groupOf(by, &all, ls)
		if isNew {
			e.startGroup(buckets.grid, ls, buckets.columns[i])
			h.labels = labels.NewBuilder(ls).Del(labels.BucketLabel).Del(metadataLabels...).Labels()
		}
		h.bounds, h.columns = append(h.bounds, bound), append(h.columns, buckets.columns[i])
	}
	out := &table{grid: buckets.grid}
	for _, h := range all {
		e.interrupt()
		c := h.quantiles(q)
		if c == nil {
			return nil
		}
		e.allocate(c.bytes())
		out.add(h.labels, c)
	}
	if !areDistinct(out.labels) {
		return nil
	}
	return out
}

// quantiles returns nil if the buckets are not monotonic at some step.
func (h classicHistogram) quantiles(q float64) *column {
	first, end := math.MaxInt, 0
	for _, c := range h.columns {
		first, end = min(first, c.first), max(end, c.end())
	}
	out, buckets := &column{}, make(promql.Buckets, 0, len(h.columns))
	blank(out.extend(first, end))
	for step := first; step < end; step++ {
		buckets = buckets[:0]
		for i, c := range h.columns {
			if step >= c.first && step < c.end() && c.hasPoint(step-c.first) {
				buckets = append(buckets, promql.Bucket{UpperBound: h.bounds[i], Count: c.values[step-c.first]})
			}
		}
		if len(buckets) == 0 {
			continue
		}
		var corrected bool
		if out.values[step-first], corrected, _, _, _, _ = promql.BucketQuantile(q, buckets); corrected {
			return nil
		}
	}
	return out
}

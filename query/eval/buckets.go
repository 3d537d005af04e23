// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"cmp"
	"math"
	"slices"
	"strconv"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/parser/posrange"
	"github.com/prometheus/prometheus/util/annotations"
)

// bucketFunction computes a float from a histogram. classic returns false if it needs an annotation.
type bucketFunction struct {
	native  func(*histogram.FloatHistogram) (float64, annotations.Annotations)
	classic func(promql.Buckets) (float64, bool)
}

func bucketFunctionOf(n *parser.Call, position posrange.PositionRange) bucketFunction {
	args := constants(n.Args[:len(n.Args)-1])
	if n.Func.Name == "histogram_fraction" {
		return bucketFunction{
			func(h *histogram.FloatHistogram) (float64, annotations.Annotations) {
				return promql.HistogramFraction(args[0], args[1], h, "", position)
			},
			func(b promql.Buckets) (float64, bool) { return promql.BucketFraction(args[0], args[1], b), true },
		}
	}
	return bucketFunction{
		func(h *histogram.FloatHistogram) (float64, annotations.Annotations) {
			return promql.HistogramQuantile(args[0], h, "", position)
		},
		func(b promql.Buckets) (float64, bool) {
			v, corrected, _, _, _, _ := promql.BucketQuantile(args[0], b)
			return v, !corrected
		},
	}
}

// bucketFunction evaluates histogram_quantile and histogram_fraction.
func (e *evaluator) bucketFunction(slot *parser.Expr, n *parser.Call, g *grid) *vector {
	before, last := e.held, len(n.Args)-1
	position := n.Args[last].PositionRange()
	f := bucketFunctionOf(n, position)
	for _, arg := range n.Args[:last] {
		e.holdScalar(arg, g)
	}
	v := e.eval(&n.Args[last], g)
	if v == nil {
		return nil
	}
	if !slices.ContainsFunc(v.labels, func(ls labels.Labels) bool { return ls.Has(labels.BucketLabel) }) {
		return e.mapPoints(e.dropNames(v), before, scalars{leading: last}, func(w *worker) func(int, *column) {
			return func(_ int, c *column) { f.applyNative(w, position, c) }
		})
	}
	buckets := e.operand(&n.Args[last], v)
	if buckets.hasHistograms() {
		return nil
	}
	t := e.applyClassic(f, buckets)
	if t == nil {
		return nil
	}
	e.holdTable(before, last, countInputs(buckets), t)
	return e.replace(slot, t)
}

// applyNative replaces the histograms of c with their results, and drops its floats.
func (f bucketFunction) applyNative(w *worker, position posrange.PositionRange, c *column) {
	if c.countFloats() > 0 {
		w.warnings.Add(annotations.NewBadBucketLabelWarning("", "", position))
		blank(c.values)
	}
	for i, h := range c.histograms {
		if h != nil {
			var warnings annotations.Annotations
			c.values[i], warnings = f.native(h)
			if warnings != nil {
				w.warnings.Merge(warnings)
			}
		}
	}
	c.dropHistograms()
}

// classicHistogram holds the bucket series of one histogram.
type classicHistogram struct {
	labels  labels.Labels
	buckets []bucketSeries
}

type bucketSeries struct {
	bound float64
	*column
}

// applyClassic returns the results for the histograms in buckets. It returns nil if they need
// an annotation or may be an error.
func (e *evaluator) applyClassic(f bucketFunction, buckets *table) *table {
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
		h.buckets = append(h.buckets, bucketSeries{bound, buckets.columns[i]})
	}
	out := &table{grid: buckets.grid}
	for _, h := range all {
		e.interrupt()
		c := h.apply(f)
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

// apply returns nil if f needs an annotation at some step.
func (h classicHistogram) apply(f bucketFunction) *column {
	// f sorts the buckets, which is fastest if they are sorted. The order of equal bounds decides how
	// their sum is rounded.
	all := slices.SortedFunc(slices.Values(h.buckets), func(a, b bucketSeries) int { return cmp.Compare(a.bound, b.bound) })
	for i := range len(all) - 1 {
		if all[i].bound == all[i+1].bound {
			all = h.buckets
			break
		}
	}
	first, end := math.MaxInt, 0
	for _, b := range all {
		first, end = min(first, b.first), max(end, b.end())
	}
	out, buckets := &column{}, make(promql.Buckets, 0, len(all))
	blank(out.extend(first, end))
	for step := first; step < end; step++ {
		buckets = buckets[:0]
		for _, b := range all {
			count := b.at(step)
			if !isAbsent(count) {
				buckets = append(buckets, promql.Bucket{UpperBound: b.bound, Count: count})
			}
		}
		if len(buckets) == 0 {
			continue
		}
		var ok bool
		if out.values[step-first], ok = f.classic(buckets); !ok {
			return nil
		}
	}
	return out
}

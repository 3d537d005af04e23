// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"errors"
	"math"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/parser/posrange"
	"github.com/prometheus/prometheus/util/annotations"
)

// histogramAggregation handles the native histograms in the input of an aggregation.
type histogramAggregation struct {
	*evaluator
	grid     *grid
	op       parser.ItemType
	position posrange.PositionRange
	warnings *annotations.Annotations
}

// histogramAccumulator sums or averages the histograms of one group at one step.
type histogramAccumulator struct {
	sum, lost *histogram.FloatHistogram // sum is nil if a float came first
	count     float64
	bytes     int  // accounted for so far
	isMean    bool // see accumulator
	// The engine ignores all points after an incompatible histogram, so only an earlier float makes
	// the group a mixed one.
	incompatible, hadFloat bool
	sawReset, sawNoReset   bool
}

// add adds the histograms of c to g. floats are the group's accumulators for the steps of c.
func (x *histogramAggregation) add(g *group, floats []accumulator, ls labels.Labels, c *column) {
	var all []*histogramAccumulator
	for i, h := range c.histograms {
		switch {
		case h == nil:
		case x.op == parser.COUNT || x.op == parser.GROUP:
			floats[i].count++
		case x.op != parser.SUM && x.op != parser.AVG:
			x.warnings.Add(annotations.NewHistogramIgnoredInAggregationInfo(x.op.String(), x.position))
			return
		default:
			if all == nil {
				all = g.histograms.cover(x.evaluator, x.grid, c.first, c.end())
			}
			if all[i] == nil {
				all[i] = &histogramAccumulator{}
			}
			x.addPoint(all[i], floats[i].count > 0, ls, h)
		}
	}
}

func (x *histogramAggregation) addPoint(a *histogramAccumulator, hasFloat bool, ls labels.Labels, h *histogram.FloatHistogram) {
	if a.incompatible || a.sum == nil && hasFloat {
		return
	}
	a.sawReset = a.sawReset || h.CounterResetHint == histogram.CounterReset
	a.sawNoReset = a.sawNoReset || h.CounterResetHint == histogram.NotCounterReset
	var (
		reconciled bool
		err        error
	)
	switch a.count++; {
	case a.sum == nil:
		a.sum = h.Copy()
	case x.op == parser.SUM:
		a.lost, reconciled, err = kahanAdd(a.sum, a.lost, h)
	default:
		reconciled, err = a.addToAverage(h)
	}
	if errors.Is(err, histogram.ErrHistogramsIncompatibleSchema) {
		x.warnings.Add(annotations.NewMixedExponentialCustomHistogramsWarning(ls.Get(model.MetricNameLabel), x.position))
		a.incompatible, a.hadFloat = true, hasFloat
		return
	}
	check(err)
	if reconciled {
		x.warnings.Add(annotations.NewMismatchedCustomBucketsHistogramsInfo(x.position, annotations.HistogramAgg))
	}
	if bytes := a.sum.Size() * int(min(a.count, 2)); bytes > a.bytes {
		x.allocate(bytes - a.bytes)
		a.bytes = bytes
	}
}

// addToAverage adds h, which has been counted, and may modify it.
func (a *histogramAccumulator) addToAverage(h *histogram.FloatHistogram) (reconciled bool, err error) {
	if !a.isMean {
		sum, lost := a.sum, a.lost
		if mayOverflow(sum) || mayOverflow(h) { // The previous state may still be needed.
			if sum = sum.Copy(); lost != nil {
				lost = lost.Copy()
			}
		}
		if lost, reconciled, err = kahanAdd(sum, lost, h); err != nil || sum == a.sum || !sum.HasOverflow() {
			a.sum, a.lost = sum, lost
			return reconciled, err
		}
		a.isMean = true
		a.scale((*histogram.FloatHistogram).Div, a.count-1)
	}
	a.scale((*histogram.FloatHistogram).Mul, (a.count-1)/a.count)
	a.lost, _, reconciled, err = a.sum.KahanAdd(h.Div(a.count), a.lost)
	return reconciled, err
}

// mayOverflow reports whether h has a number so large that a sum with it could be infinite.
func mayOverflow(h *histogram.FloatHistogram) bool {
	var total float64
	for _, numbers := range [][]float64{{h.Count, h.Sum, h.ZeroCount}, h.PositiveBuckets, h.NegativeBuckets, h.CustomValues} {
		for _, v := range numbers {
			total += math.Abs(v)
		}
	}
	return total >= maxTwoSum || math.IsNaN(total)
}

func (a *histogramAccumulator) scale(op func(*histogram.FloatHistogram, float64) *histogram.FloatHistogram, by float64) {
	if op(a.sum, by); a.lost != nil {
		op(a.lost, by)
	}
}

// finish adds the histograms of g to c, which has the group's floats.
func (x *histogramAggregation) finish(g *group, c *column) {
	for k, a := range g.histograms.values {
		if a == nil {
			continue
		}
		i := g.histograms.first + k - c.first
		isMixed := a.hadFloat || !a.incompatible && !isAbsent(c.values[i])
		if c.values[i] = absent; isMixed {
			x.warnings.Add(annotations.NewMixedFloatsHistogramsAggWarning(x.position))
		}
		if isMixed || a.incompatible {
			continue
		}
		if x.op == parser.AVG && !a.isMean {
			a.scale((*histogram.FloatHistogram).Div, a.count)
		}
		if a.lost != nil {
			_, _, _, err := a.sum.Add(a.lost)
			check(err)
		}
		if a.sawReset && a.sawNoReset {
			x.warnings.Add(annotations.NewHistogramCounterResetCollisionWarning(x.position, annotations.HistogramAgg))
		}
		c.setHistogram(i, a.sum.Compact(0))
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
)

// precision relaxes a comparison of values. The zero value compares bit for bit.
type precision struct {
	anyOrder  bool // ignore the order of series
	anyLayout bool // ignore empty buckets and the reset hints of counters
	rounded   bool // allow rounding errors
}

func (p precision) compareValues(want, got outcome) error {
	if err := errors.Join(differ("type", want.valueType, got.valueType), differ("number of series", len(want.series), len(got.series))); err != nil {
		return err
	}
	if p.anyOrder {
		byLabels := func(a, b promql.Series) int { return labels.Compare(a.Metric, b.Metric) }
		want.series, got.series = slices.SortedFunc(slices.Values(want.series), byLabels), slices.SortedFunc(slices.Values(got.series), byLabels)
	}
	for i, w := range want.series {
		if err := p.compareSeries(w, got.series[i]); err != nil {
			return fmt.Errorf("series %d, %s: %w", i, w.Metric, err)
		}
	}
	return nil
}

func (p precision) compareSeries(want, got promql.Series) error {
	if !labels.Equal(want.Metric, got.Metric) {
		return fmt.Errorf("got the labels %s", got.Metric)
	}
	for i := range min(len(want.Floats), len(got.Floats)) {
		if w, g := want.Floats[i], got.Floats[i]; w.T != g.T || !p.sameFloat(w.F, g.F) {
			return fmt.Errorf("float %d:\n\twant %g at %d\n\tgot  %g at %d", i, w.F, w.T, g.F, g.T)
		}
	}
	for i := range min(len(want.Histograms), len(got.Histograms)) {
		if w, g := want.Histograms[i], got.Histograms[i]; w.T != g.T || !p.sameHistogram(w.H, g.H) {
			return fmt.Errorf("histogram %d:\n\twant %v at %d\n\tgot  %v at %d", i, *w.H, w.T, *g.H, g.T)
		}
	}
	return errors.Join(differ("floats", len(want.Floats), len(got.Floats)), differ("histograms", len(want.Histograms), len(got.Histograms)))
}

func (p precision) sameFloat(a, b float64) bool {
	const tolerance = 1e-10
	switch {
	case math.Float64bits(a) == math.Float64bits(b):
		return true
	case math.IsNaN(a) && math.IsNaN(b): // The compiler's order of operands decides the payload.
		return value.IsStaleNaN(a) == value.IsStaleNaN(b)
	}
	// Near zero the tolerance is absolute, because a deviation of equal values is only rounding.
	return p.rounded && math.Abs(a-b) <= tolerance*max(1, min(math.Abs(a), math.Abs(b), math.MaxFloat64))
}

func (p precision) sameHistogram(a, b *histogram.FloatHistogram) bool {
	if p.anyLayout {
		a, b = withoutLayout(a), withoutLayout(b)
	}
	sameBounds := a.Schema == b.Schema && a.ZeroThreshold == b.ZeroThreshold && slices.Equal(a.CustomValues, b.CustomValues)
	sameSpans := slices.Equal(a.PositiveSpans, b.PositiveSpans) && slices.Equal(a.NegativeSpans, b.NegativeSpans)
	sameTotals := p.sameFloat(a.Count, b.Count) && p.sameFloat(a.Sum, b.Sum) && p.sameFloat(a.ZeroCount, b.ZeroCount)
	sameBuckets := slices.EqualFunc(a.PositiveBuckets, b.PositiveBuckets, p.sameFloat) && slices.EqualFunc(a.NegativeBuckets, b.NegativeBuckets, p.sameFloat)
	return a.CounterResetHint == b.CounterResetHint && sameBounds && sameSpans && sameTotals && sameBuckets
}

func withoutLayout(h *histogram.FloatHistogram) *histogram.FloatHistogram {
	if h = h.Copy().Compact(0); h.CounterResetHint != histogram.GaugeType {
		h.CounterResetHint = histogram.UnknownCounterReset
	}
	return h
}

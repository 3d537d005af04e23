// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
)

// origin is the state of a cumulative series under Features.SynthesizeST. The first sample is
// withheld. Its time becomes the start timestamp of the later ones, and its value is subtracted from
// them, until the series is reset.
type origin struct {
	start int64 // 0 before the first sample.

	base, previous                   float64
	baseHistogram, previousHistogram *histogram.FloatHistogram // baseHistogram is nil after a reset.
}

// isCumulative reports whether the values of a metric only grow between resets.
func isCumulative(metric, family string, typ model.MetricType) bool {
	if !belongsTo(metric, family, typ) {
		return false
	}
	switch typ {
	case model.MetricTypeCounter, model.MetricTypeHistogram:
		return true
	case model.MetricTypeSummary:
		return strings.HasSuffix(metric, "_count") || strings.HasSuffix(metric, "_sum")
	}
	return false
}

// rebase sets the start timestamp of x, and makes its value relative to that time. It reports whether
// x is the first sample, which must be withheld.
func (o *origin) rebase(x *Sample) (isFirst bool, err error) {
	isFirst = o.start == 0
	if isFirst {
		o.start = x.T
	}
	if x.isHistogram() {
		err = o.rebaseHistogram(x, isFirst)
	} else {
		o.rebaseFloat(x, isFirst)
	}
	x.ST = o.start
	return isFirst, err
}

// restart records a reset, whose time is unknown, as just before the sample that shows it.
func (o *origin) restart(x *Sample) {
	o.start = x.T - 1
	o.base = 0
	o.baseHistogram = nil
}

func (o *origin) rebaseFloat(x *Sample, isFirst bool) {
	if isFirst {
		o.base = x.V
	} else if x.V < o.previous {
		o.restart(x)
	}
	o.previous = x.V
	x.V -= o.base
}

func (o *origin) rebaseHistogram(x *Sample, isFirst bool) error {
	current := x.FH
	if x.H != nil {
		current = x.H.ToFloat(nil)
	}
	previous := o.previousHistogram
	o.previousHistogram = current.Copy()
	switch {
	case isFirst:
		o.baseHistogram = o.previousHistogram
		return nil
	case previous == nil || current.DetectReset(previous):
		o.restart(x)
		return nil
	case o.baseHistogram == nil:
		return nil
	}

	increase, _, _, err := current.Sub(o.baseHistogram)
	if err != nil {
		return err
	}
	increase = increase.Compact(0)
	if x.H != nil {
		x.H = integerHistogram(increase, x.H.CounterResetHint)
	} else {
		x.FH = increase
	}
	return nil
}

// integerHistogram converts a histogram whose counts are whole numbers.
func integerHistogram(fh *histogram.FloatHistogram, hint histogram.CounterResetHint) *histogram.Histogram {
	return &histogram.Histogram{
		CounterResetHint: hint,
		Schema:           fh.Schema,
		CustomValues:     fh.CustomValues,
		Count:            uint64(fh.Count),
		Sum:              fh.Sum,
		ZeroThreshold:    fh.ZeroThreshold,
		ZeroCount:        uint64(fh.ZeroCount),
		PositiveSpans:    fh.PositiveSpans,
		PositiveBuckets:  deltas(fh.PositiveBuckets),
		NegativeSpans:    fh.NegativeSpans,
		NegativeBuckets:  deltas(fh.NegativeBuckets),
	}
}

func deltas(counts []float64) (out []int64) {
	var previous int64
	for _, count := range counts {
		out = append(out, int64(count)-previous)
		previous = int64(count)
	}
	return out
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import "go.opentelemetry.io/collector/pdata/pmetric"

const (
	// deltaMark precedes the description of a delta metric during translation, because the translator
	// passes no temporality to its appender. It is invalid UTF-8, so no real description has it.
	deltaMark = "\xffdelta"

	// minScale and maxScale are the range of scales that OpenTelemetry's SDKs send. Outside this
	// range, buckets are too narrow or too wide to be meaningful.
	minScale, maxScale = -11, 20
	maxZeroThreshold   = 1e100
)

// markDeltas declares the delta metrics of md as cumulative, so they get the names and types of
// counters and histograms, and marks them with deltaMark. It reports whether there were any.
func markDeltas(md pmetric.Metrics, out *droppedPoints) (found bool) {
	for m := range allMetrics(md) {
		data := aggregationOf(m)
		if data == nil || data.AggregationTemporality() != pmetric.AggregationTemporalityDelta {
			continue
		}
		found = true
		data.SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
		m.SetDescription(deltaMark + m.Description())
		if m.Type() == pmetric.MetricTypeExponentialHistogram {
			dropUnconvertible(m, out)
		}
	}
	return found
}

// aggregation is the data of a metric that has a temporality.
type aggregation interface {
	AggregationTemporality() pmetric.AggregationTemporality
	SetAggregationTemporality(t pmetric.AggregationTemporality)
}

// aggregationOf returns nil for gauges and summaries.
func aggregationOf(m pmetric.Metric) aggregation {
	switch m.Type() {
	case pmetric.MetricTypeSum:
		return m.Sum()
	case pmetric.MetricTypeHistogram:
		return m.Histogram()
	case pmetric.MetricTypeExponentialHistogram:
		return m.ExponentialHistogram()
	default:
		return nil
	}
}

// dropUnconvertible removes the exponential histograms with meaningless buckets, which would become
// part of every later sum of their series.
func dropUnconvertible(m pmetric.Metric, out *droppedPoints) {
	m.ExponentialHistogram().DataPoints().RemoveIf(func(p pmetric.ExponentialHistogramDataPoint) bool {
		if convertible(p) {
			return false
		}
		out.drop(1, reasonHistogram, "metric %q: scale %d, offsets %d and %d, or zero threshold %g is out of range",
			briefName(m), p.Scale(), p.Positive().Offset(), p.Negative().Offset(), p.ZeroThreshold())
		return true
	})
}

func convertible(p pmetric.ExponentialHistogramDataPoint) bool {
	if p.Scale() < minScale || p.Scale() > maxScale || !validZeroThreshold(p.ZeroThreshold()) {
		return false
	}
	maxOffset := int32(1100) << max(p.Scale(), 0) // Floats range from 2^-1074 to 2^1024.
	return max(p.Positive().Offset(), p.Negative().Offset()) <= maxOffset &&
		min(p.Positive().Offset(), p.Negative().Offset()) >= -maxOffset
}

func validZeroThreshold(v float64) bool { return v >= 0 && v <= maxZeroThreshold }

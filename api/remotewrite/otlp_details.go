// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"iter"
	"strings"
	"time"

	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
)

const nanosPerMilli = int64(time.Millisecond)

// pointDetail holds the fields of a data point that Prometheus's translator truncates, discards or
// converts slowly.
type pointDetail struct {
	start, end         int64 // in nanoseconds
	zeroThreshold      float64
	positive, negative sparseBuckets // empty unless they were taken from the data point
}

// pointDetails carries details past the translator, which does not tell its appender from which
// data point a sample comes. It passes the start timestamp on without using it, so that field holds
// an index into this list during translation.
type pointDetails []pointDetail

// extractDetails returns the details of the marked deltas and of all exponential histograms in md,
// and replaces their start timestamps with indexes.
func extractDetails(md pmetric.Metrics) (details pointDetails) {
	for m := range allMetrics(md) {
		isDelta := strings.HasPrefix(m.Description(), deltaMark)
		switch {
		case m.Type() == pmetric.MetricTypeExponentialHistogram:
			if details == nil {
				details = make(pointDetails, 0, countExponential(md))
			}
			for _, p := range m.ExponentialHistogram().DataPoints().All() {
				d := details.extract(p)
				d.zeroThreshold = p.ZeroThreshold()
				if !isDelta { // Adding up deltas may modify their buckets, and may be repeated.
					d.positive, d.negative = takeBuckets(p.Positive(), p.Scale()), takeBuckets(p.Negative(), p.Scale())
				}
			}
		case isDelta && m.Type() == pmetric.MetricTypeHistogram:
			for _, p := range m.Histogram().DataPoints().All() {
				details.extract(p)
			}
		case isDelta && m.Type() == pmetric.MetricTypeSum:
			for _, p := range m.Sum().DataPoints().All() {
				details.extract(p)
			}
		case isDelta: // The client has sent the mark, and the samples will have no index.
			m.SetDescription("")
		}
	}
	return details
}

func countExponential(md pmetric.Metrics) (points int) {
	for m := range allMetrics(md) {
		if m.Type() == pmetric.MetricTypeExponentialHistogram {
			points += m.ExponentialHistogram().DataPoints().Len()
		}
	}
	return points
}

type timedPoint interface {
	Timestamp() pcommon.Timestamp
	StartTimestamp() pcommon.Timestamp
	SetStartTimestamp(t pcommon.Timestamp)
}

func (details *pointDetails) extract(p timedPoint) *pointDetail {
	index := int64(len(*details))
	*details = append(*details, pointDetail{start: int64(p.StartTimestamp()), end: int64(p.Timestamp())})
	p.SetStartTimestamp(pcommon.Timestamp(index * nanosPerMilli))
	return &(*details)[index]
}

func allMetrics(md pmetric.Metrics) iter.Seq[pmetric.Metric] {
	return func(yield func(pmetric.Metric) bool) {
		for _, rm := range md.ResourceMetrics().All() {
			for _, sm := range rm.ScopeMetrics().All() {
				for _, m := range sm.Metrics().All() {
					if !yield(m) {
						return
					}
				}
			}
		}
	}
}

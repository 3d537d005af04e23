// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"github.com/prometheus/prometheus/model/histogram"

	"github.com/deucaliondb/deucalion/storage"
)

// Clone returns a copy of x that does not share its histogram.
func Clone(x storage.Sample) storage.Sample {
	if x.H != nil {
		x.H = x.H.Copy()
	}
	if x.FH != nil {
		x.FH = x.FH.Copy()
	}
	return x
}

// Magnitude returns the value of a float, or the count of a histogram.
func Magnitude(x storage.Sample) float64 {
	switch {
	case x.H != nil:
		return float64(x.H.Count)
	case x.FH != nil:
		return x.FH.Count
	}
	return x.V
}

// isCounterHistogram reports whether x is a histogram other than a gauge. x may be nil.
func isCounterHistogram(x *storage.Sample) bool {
	return x != nil && (x.H != nil && x.H.CounterResetHint != histogram.GaugeType ||
		x.FH != nil && x.FH.CounterResetHint != histogram.GaugeType)
}

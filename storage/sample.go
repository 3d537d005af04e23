// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Sample is a float sample, or a histogram sample if H or FH is set.
type Sample struct {
	ST int64 // Start timestamp of the counter or histogram, or 0 if unknown. Same ignores it.
	T  int64
	V  float64
	H  *histogram.Histogram
	FH *histogram.FloatHistogram
}

// SampleAt returns the current sample of the iterator, whose value type must be vt.
func SampleAt(it chunkenc.Iterator, vt chunkenc.ValueType) (x Sample) {
	if vt != chunkenc.ValNone {
		x.ST = it.AtST()
	}
	switch vt {
	case chunkenc.ValFloat:
		x.T, x.V = it.At()
	case chunkenc.ValHistogram:
		x.T, x.H = it.AtHistogram(nil)
	case chunkenc.ValFloatHistogram:
		x.T, x.FH = it.AtFloatHistogram(nil)
	}
	return x
}

// MaxLabelBytes limits the total size of the label names and values of a series on every ingestion
// path. Real label sets are a hundred times smaller. A single label above 16 MiB makes Prometheus
// code panic in goroutines where we cannot recover. The state machine still accepts larger label
// sets, because existing logs may contain them.
const MaxLabelBytes = 1 << 20

// Storable reports whether TSDB accepts the label set: it must be non-empty and sorted, with unique
// names and no empty values.
func Storable(ls labels.Labels) bool {
	ok, last := !ls.IsEmpty(), ""
	ls.Range(func(l labels.Label) {
		ok = ok && l.Name > last && l.Value != ""
		last = l.Name
	})
	return ok
}

// maxTimestamp limits the absolute value of timestamps, in milliseconds, to about 17 million years.
// Far beyond that, TSDB's arithmetic overflows and it rejects the sample, which would stop every
// node.
const maxTimestamp = int64(1) << 49

// ValidTime reports whether t is within the supported timestamp range.
func ValidTime(t int64) bool { return -maxTimestamp <= t && t <= maxTimestamp }

// Valid reports whether the timestamp and the histogram, if any, are valid. The result depends only
// on the sample, so all nodes agree on it.
func (x Sample) Valid() bool {
	switch {
	case !ValidTime(x.T):
		return false
	case x.H != nil:
		return validHistogram(x.H)
	case x.FH != nil:
		return validFloatHistogram(x.FH)
	default:
		return true
	}
}

// Computable reports whether PromQL can evaluate the sample. PromQL loops forever on a histogram
// whose zero bucket is not a finite range. The state machine still accepts such histograms, because
// existing logs may contain them.
func (x Sample) Computable() bool {
	width := 0.0
	switch {
	case x.H != nil:
		width = x.H.ZeroThreshold
	case x.FH != nil:
		width = x.FH.ZeroThreshold
	}
	return width >= 0 && width <= math.MaxFloat64
}

// Same reports whether two samples have the same value.
//
// All stale markers are equal, whichever type a memtable gave them. Empty histogram buckets are
// ignored, because they depend on the neighboring samples in the chunk. Start timestamps are
// ignored, because a client may resend a sample over a protocol that does not carry them.
func (a Sample) Same(b Sample) bool {
	switch {
	case a.IsStale() || b.IsStale():
		return a.IsStale() && b.IsStale()
	case a.H != nil:
		return b.H != nil && a.H.Copy().Compact(0).Equals(b.H.Copy().Compact(0)) &&
			(a.H.CounterResetHint == histogram.GaugeType) == (b.H.CounterResetHint == histogram.GaugeType)
	case a.FH != nil:
		return b.FH != nil && a.FH.Copy().Compact(0).Equals(b.FH.Copy().Compact(0)) &&
			(a.FH.CounterResetHint == histogram.GaugeType) == (b.FH.CounterResetHint == histogram.GaugeType)
	default:
		return b.H == nil && b.FH == nil && math.Float64bits(a.V) == math.Float64bits(b.V)
	}
}

// IsStale reports whether x is a stale marker.
func (x Sample) IsStale() bool {
	switch {
	case x.H != nil:
		return value.IsStaleNaN(x.H.Sum)
	case x.FH != nil:
		return value.IsStaleNaN(x.FH.Sum)
	default:
		return value.IsStaleNaN(x.V)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"unsafe"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/storage"
)

// Every node decodes an entry at once and cannot refuse it, so the proposer bounds its decoded size.
// The encoded size says little about that, because a byte can become eight.

const (
	// MaxDecodedBytes is the limit of Append.SampleBytes for the write of a client. It holds about
	// 260,000 floats, or 5,500 histograms of 160 buckets.
	MaxDecodedBytes = 8 << 20
	// PartBytes is the decoded size of the entries that a larger write is split into. Other writes
	// wait while an entry crosses the network, so it is lower than the limit.
	PartBytes = 2 << 20
	// maxRetainedBytes is the size of the largest buffer that is kept for the next entry.
	maxRetainedBytes = 4 << 20
)

// The memory of decoded items, without their strings and slices.
const (
	floatBytes     = int(unsafe.Sizeof(record.RefSample{}))
	histogramBytes = int(unsafe.Sizeof(record.RefHistogramSample{}) + unsafe.Sizeof(histogram.Histogram{}))
	elementBytes   = 8 // A span, a bucket or a custom bound.
)

// DecodedBytes returns the memory that x needs in a decoded entry.
func DecodedBytes(x storage.Sample) int {
	switch {
	case x.H != nil:
		return histogramBytes + elementBytes*elementsOf(x.H)
	case x.FH != nil:
		return histogramBytes + elementBytes*floatElementsOf(x.FH)
	}
	return floatBytes
}

func elementsOf(h *histogram.Histogram) int {
	return len(h.PositiveSpans) + len(h.NegativeSpans) + len(h.PositiveBuckets) + len(h.NegativeBuckets) + len(h.CustomValues)
}

func floatElementsOf(h *histogram.FloatHistogram) int {
	return len(h.PositiveSpans) + len(h.NegativeSpans) + len(h.PositiveBuckets) + len(h.NegativeBuckets) + len(h.CustomValues)
}

func seriesBytes(ls labels.Labels) int {
	return int(unsafe.Sizeof(record.RefSeries{})) + int(ls.ByteSize())
}

func exemplarBytes(x record.RefExemplar) int {
	return int(unsafe.Sizeof(x)) + int(x.Labels.ByteSize())
}

func metadataBytes(m Metadata) int {
	return int(unsafe.Sizeof(m)) + len(m.Family) + len(m.Type) + len(m.Unit) + len(m.Help)
}

// SampleBytes returns the decoded size of the samples of e and the labels of its new series.
func (e *Append) SampleBytes() (size int) {
	for _, s := range [...]*Samples{&e.Known, &e.Fresh} {
		size += floatBytes * len(s.Floats)
		histograms := Samples{Histograms: s.Histograms, FloatHistograms: s.FloatHistograms}
		for _, x := range histograms.All() {
			size += DecodedBytes(x)
		}
	}
	for _, s := range e.Series {
		size += seriesBytes(s.Labels)
	}
	return size
}

// AnnotationBytes returns the decoded size of the exemplars and the metadata of e.
func (e *Append) AnnotationBytes() (size int) {
	for _, s := range [...]*Samples{&e.Known, &e.Fresh} {
		for _, x := range s.Exemplars {
			size += exemplarBytes(x)
		}
	}
	for _, m := range e.Metadata {
		size += metadataBytes(m)
	}
	return size
}

// Reuse returns buf with the length 0, or nil if it is too large to keep. A buffer that is always in
// use would otherwise keep the size of the largest entry, and no memory allowance covers it.
func Reuse[T any](buf []T) []T {
	var element T
	if cap(buf)*int(unsafe.Sizeof(element)) > maxRetainedBytes {
		return nil
	}
	return buf[:0]
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"errors"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
)

// This file decodes the WAL records of histograms. TSDB's decoder trusts the counts in a record, and
// silently skips histograms with an unknown schema, which would shift the positions of all later
// samples. It also allocates every histogram, which every node would pay for.

var errSchema = errors.New("invalid histogram schema for this section")

var (
	spareHistograms      = sync.Pool{New: func() any { return new(histogram.Histogram) }}
	spareFloatHistograms = sync.Pool{New: func() any { return new(histogram.FloatHistogram) }}
)

// Recycle is like Reset, and lets later calls of Decode overwrite the histograms of e. Nothing else
// may refer to them.
func (e *Append) Recycle() {
	for _, s := range []*Samples{&e.Known, &e.Fresh} {
		for list := range s.Histograms {
			for _, x := range s.Histograms[list] {
				spareHistograms.Put(x.H)
			}
			for _, x := range s.FloatHistograms[list] {
				spareFloatHistograms.Put(x.FH)
			}
		}
	}
	e.Reset()
}

// decodeHistograms appends the samples of a record to the list with the given index.
func (s *Samples) decodeHistograms(rec []byte, want record.Type, list int, areFloats bool) error {
	w, err := openRecord(rec, want)
	if err != nil || w.Len() == 0 {
		return err
	}
	baseRef, baseTime := w.Be64(), w.Be64int64()
	for w.Len() > 0 && w.E == nil {
		ref, t := chunks.HeadSeriesRef(baseRef+uint64(w.Varint64())), baseTime+w.Varint64()
		if areFloats {
			s.FloatHistograms[list] = append(s.FloatHistograms[list], record.RefFloatHistogramSample{Ref: ref, T: t, FH: w.floatHistogram(list)})
		} else {
			s.Histograms[list] = append(s.Histograms[list], record.RefHistogramSample{Ref: ref, T: t, H: w.histogram(list)})
		}
	}
	return w.E
}

func (w *scanner) histogram(list int) *histogram.Histogram {
	h := spareHistograms.Get().(*histogram.Histogram)
	h.CounterResetHint, h.Schema, h.ZeroThreshold = histogram.CounterResetHint(w.Byte()), w.schema(list), w.Be64Float64()
	h.ZeroCount, h.Count, h.Sum = w.Uvarint64(), w.Uvarint64(), w.Be64Float64()
	h.PositiveSpans, h.NegativeSpans = w.spans(h.PositiveSpans), w.spans(h.NegativeSpans)
	h.PositiveBuckets, h.NegativeBuckets = w.varints(h.PositiveBuckets), w.varints(h.NegativeBuckets)
	h.CustomValues = w.bounds(h.CustomValues, list)
	return h
}

func (w *scanner) floatHistogram(list int) *histogram.FloatHistogram {
	h := spareFloatHistograms.Get().(*histogram.FloatHistogram)
	h.CounterResetHint, h.Schema, h.ZeroThreshold = histogram.CounterResetHint(w.Byte()), w.schema(list), w.Be64Float64()
	h.ZeroCount, h.Count, h.Sum = w.Be64Float64(), w.Be64Float64(), w.Be64Float64()
	h.PositiveSpans, h.NegativeSpans = w.spans(h.PositiveSpans), w.spans(h.NegativeSpans)
	h.PositiveBuckets, h.NegativeBuckets = w.floats(h.PositiveBuckets), w.floats(h.NegativeBuckets)
	h.CustomValues = w.bounds(h.CustomValues, list)
	return h
}

func (w *scanner) schema(list int) int32 {
	schema := int32(w.Varint64())
	if w.E == nil && (histogramList(histogram.IsCustomBucketsSchema(schema)) != list || !histogram.IsValidSchema(schema)) {
		w.E = errSchema
	}
	return schema
}

// resized returns n elements, in buf if it has about that capacity. The caller may keep the result
// for long. It is nil if n is 0, because the validation of histograms tells nil from empty.
func resized[T any](buf []T, n int) []T {
	const slack = 64
	if n == 0 || cap(buf) > 2*n+slack {
		buf = nil
	}
	return slices.Grow(buf[:0], n)[:n]
}

func (w *scanner) spans(buf []histogram.Span) []histogram.Span {
	out := resized(buf, w.count(2))
	for i := range out {
		out[i] = histogram.Span{Offset: int32(w.Varint64()), Length: w.Uvarint32()}
	}
	return out
}

func (w *scanner) varints(buf []int64) []int64 {
	out := resized(buf, w.count(1))
	b, at := w.B, 0
	for i := range out {
		var x uint64
		switch {
		case at < len(b) && b[at] < 0x80:
			x, at = uint64(b[at]), at+1
		case at+1 < len(b) && b[at+1] < 0x80:
			x, at = uint64(b[at]&0x7f)|uint64(b[at+1])<<7, at+2
		default:
			w.B = b[at:]
			x = w.Uvarint64()
			b, at = w.B, 0
		}
		out[i] = int64(x>>1) ^ -int64(x&1)
	}
	w.B = b[at:]
	return out
}

func (w *scanner) floats(buf []float64) []float64 {
	out := resized(buf, w.count(8))
	for i := range out {
		out[i] = w.Be64Float64()
	}
	return out
}

func (w *scanner) bounds(buf []float64, list int) []float64 {
	if list != custom {
		return nil
	}
	return w.floats(buf)
}

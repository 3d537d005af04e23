// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/storage"
)

// This file handles the WAL records of histograms. TSDB's decoder trusts the counts in a record, and
// silently skips histograms with an unknown schema, which would shift the positions of all later
// samples. It also allocates every histogram, which every node would pay for.

var errSchema = errors.New("invalid histogram schema for this section")

// These limit the histograms that Recycle keeps for each list, and the elements of each.
const maxRecycled, maxRecycledSize = 4096, 512

// Recycle is like Reset, and lets later calls of Decode overwrite the histograms of e. Nothing else
// may refer to them. They wait beyond the length of their lists.
func (e *Append) Recycle() {
	e.Known.recycle()
	e.Fresh.recycle()
	e.Reset()
}

func (s *Samples) recycle() {
	for list := range s.Histograms {
		s.Histograms[list] = recycle(s.Histograms[list], func(x *record.RefHistogramSample) int { return elementsOf(x.H) })
		s.FloatHistograms[list] = recycle(s.FloatHistograms[list], func(x *record.RefFloatHistogramSample) int { return floatElementsOf(x.FH) })
	}
}

func recycle[T any](list []T, size func(*T) int) []T {
	for i := range list {
		if i >= maxRecycled || size(&list[i]) > maxRecycledSize {
			clear(list[i : i+1])
		}
	}
	return list[:0]
}

// extend adds an element to a list, and returns it with whatever Recycle has left there.
func extend[T any](list *[]T) *T {
	n := len(*list)
	*list = slices.Grow(*list, 1)[:n+1]
	return &(*list)[n]
}

// appendHistograms appends the same record to b as TSDB's encoder, which copies each number twice.
func appendHistograms(b []byte, typ record.Type, xs []record.RefHistogramSample) []byte {
	be, first := binary.BigEndian, xs[0]
	b = be.AppendUint64(be.AppendUint64(append(b, byte(typ)), uint64(first.Ref)), uint64(first.T))
	for _, x := range xs {
		h := x.H
		b = binary.AppendVarint(binary.AppendVarint(b, int64(x.Ref-first.Ref)), x.T-first.T)
		b = binary.AppendVarint(append(b, byte(h.CounterResetHint)), int64(h.Schema))
		b = be.AppendUint64(b, math.Float64bits(h.ZeroThreshold))
		b = binary.AppendUvarint(binary.AppendUvarint(b, h.ZeroCount), h.Count)
		b = be.AppendUint64(b, math.Float64bits(h.Sum))
		for _, spans := range [...][]histogram.Span{h.PositiveSpans, h.NegativeSpans} {
			b = binary.AppendUvarint(b, uint64(len(spans)))
			for _, s := range spans {
				b = binary.AppendUvarint(binary.AppendVarint(b, int64(s.Offset)), uint64(s.Length))
			}
		}
		for _, buckets := range [...][]int64{h.PositiveBuckets, h.NegativeBuckets} {
			b = binary.AppendUvarint(b, uint64(len(buckets)))
			for _, n := range buckets {
				b = binary.AppendVarint(b, n)
			}
		}
		if h.UsesCustomBuckets() {
			b = binary.AppendUvarint(b, uint64(len(h.CustomValues)))
			for _, bound := range h.CustomValues {
				b = be.AppendUint64(b, math.Float64bits(bound))
			}
		}
	}
	return b
}

// histogramDecoder reads the samples of a histogram section. Errors are recorded in E.
type histogramDecoder struct {
	scanner
	list      int
	areFloats bool
	baseRef   uint64
	baseTime  int64
}

func openHistograms(sec section, rec []byte) histogramDecoder {
	d, want := histogramDecoder{list: native}, record.HistogramSamples
	switch sec {
	case secFloatHistograms:
		d.areFloats, want = true, record.FloatHistogramSamples
	case secCustomHistograms:
		d.list, want = custom, record.CustomBucketsHistogramSamples
	case secCustomFloatHistograms:
		d.list, d.areFloats, want = custom, true, record.CustomBucketsFloatHistogramSamples
	}
	w, err := openRecord(rec, want)
	d.scanner = w
	if err != nil {
		d.E = err
	}
	if d.more() {
		d.baseRef, d.baseTime = d.Be64(), d.Be64int64()
	}
	return d
}

func (d *histogramDecoder) more() bool { return d.Len() > 0 && d.E == nil }

// read appends the next sample to s, and returns it.
func (d *histogramDecoder) read(s *Samples) storage.Sample {
	ref, t := chunks.HeadSeriesRef(d.baseRef+uint64(d.Varint64())), d.baseTime+d.Varint64()
	if d.areFloats {
		x := extend(&s.FloatHistograms[d.list])
		*x = record.RefFloatHistogramSample{Ref: ref, T: t, FH: d.floatHistogram(x.FH, d.list)}
		return storage.Sample{T: t, FH: x.FH}
	}
	x := extend(&s.Histograms[d.list])
	*x = record.RefHistogramSample{Ref: ref, T: t, H: d.histogram(x.H, d.list)}
	return storage.Sample{T: t, H: x.H}
}

func (w *scanner) histogram(h *histogram.Histogram, list int) *histogram.Histogram {
	if h == nil {
		h = &histogram.Histogram{}
	}
	h.CounterResetHint, h.Schema, h.ZeroThreshold = histogram.CounterResetHint(w.Byte()), w.schema(list), w.Be64Float64()
	h.ZeroCount, h.Count, h.Sum = w.Uvarint64(), w.Uvarint64(), w.Be64Float64()
	h.PositiveSpans, h.NegativeSpans = w.spans(h.PositiveSpans), w.spans(h.NegativeSpans)
	h.PositiveBuckets, h.NegativeBuckets = w.varints(h.PositiveBuckets), w.varints(h.NegativeBuckets)
	h.CustomValues = w.bounds(h.CustomValues, list)
	return h
}

func (w *scanner) floatHistogram(h *histogram.FloatHistogram, list int) *histogram.FloatHistogram {
	if h == nil {
		h = &histogram.FloatHistogram{}
	}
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

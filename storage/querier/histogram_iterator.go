// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"encoding/binary"
	"io"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// histogramIterator is a faster iterator for the format of chunkenc.HistogramChunk, whose own
// iterator reads the length of each number bit by bit. That is most of the cost of a rate.
type histogramIterator struct {
	r           bitReader
	read, total int
	isGauge     bool
	err         error

	layout            histogram.Histogram // The schema, the zero threshold, the spans and the bounds.
	header            [3]slope            // The time, the count and the zero count.
	sum               uint64
	leading, trailing int
	buckets           []slope // Differences between adjacent buckets: first the positive, then the negative ones.
	positives         int
}

// chunkIterator returns an iterator for c, which may reuse it.
func chunkIterator(c chunkenc.Iterable, it chunkenc.Iterator) chunkenc.Iterator {
	switch c := c.(type) {
	case *chunkenc.HistogramChunk:
		h, ok := it.(*histogramIterator)
		if !ok {
			h = &histogramIterator{}
		}
		if h.reset(c.Bytes()) {
			return h
		}
	case seriesutil.MergedChunk:
		var all []chunkenc.Iterator
		for _, part := range c.Parts() {
			all = append(all, chunkIterator(part.Chunk, nil))
		}
		return storage.ChainSampleIteratorFromIterators(nil, all)
	}
	return c.Iterator(it)
}

// reset positions the iterator before the first sample. It returns false for a chunk that is empty
// or corrupt, or whose schema needs a conversion.
func (h *histogramIterator) reset(chunk []byte) bool {
	const headerBytes = 3
	if len(chunk) <= headerBytes {
		return false
	}
	h.r, h.read, h.total, h.err = bitReader{in: chunk[headerBytes:]}, 0, int(binary.BigEndian.Uint16(chunk)), nil
	h.isGauge = chunkenc.CounterResetHeader(chunk[2]&chunkenc.CounterResetHeaderMask) == chunkenc.GaugeType
	r, l := &h.r, &h.layout
	switch exponent := int(r.read(8)); exponent {
	case 0:
		l.ZeroThreshold = 0
	case math.MaxUint8:
		l.ZeroThreshold = r.float()
	default:
		l.ZeroThreshold = math.Ldexp(1, exponent-244)
	}
	l.Schema, l.CustomValues = int32(r.signed()), nil
	h.positives = h.readSpans(&l.PositiveSpans)
	n := h.positives + h.readSpans(&l.NegativeSpans)
	if l.UsesCustomBuckets() {
		for i := r.unsigned(); i > 0 && r.have >= 0; i-- {
			if thousandths := r.unsigned(); thousandths > 0 {
				l.CustomValues = append(l.CustomValues, float64(thousandths-1)/1000)
			} else {
				l.CustomValues = append(l.CustomValues, r.float())
			}
		}
	}
	if r.have < 0 || n > 8*len(chunk) || !histogram.IsValidSchema(l.Schema) {
		return false
	}
	h.buckets = slices.Grow(h.buckets[:0], n)[:n]
	return true
}

// readSpans returns the number of buckets.
func (h *histogramIterator) readSpans(spans *[]histogram.Span) (buckets int) {
	*spans = (*spans)[:0]
	for i := h.r.unsigned(); i > 0 && h.r.have >= 0; i-- {
		length := uint32(h.r.unsigned())
		*spans, buckets = append(*spans, histogram.Span{Length: length, Offset: int32(h.r.signed())}), buckets+int(length)
	}
	return buckets
}

// Next implements chunkenc.Iterator.
func (h *histogramIterator) Next() chunkenc.ValueType {
	if h.err != nil || h.read == h.total {
		return chunkenc.ValNone
	}
	if r := &h.r; h.read == 0 {
		h.header = [...]slope{{value: r.signed()}, {value: int64(r.unsigned())}, {value: int64(r.unsigned())}}
		h.sum, h.leading, h.trailing = r.read(64), 0, 0
		for i := range h.buckets {
			h.buckets[i] = slope{value: r.signed()}
		}
	} else {
		r.advance(h.header[:])
		if h.readSum(); h.sum != value.StaleNaN {
			r.advance(h.buckets)
		}
	}
	if h.read++; h.r.have < 0 {
		h.err = io.EOF
		return chunkenc.ValNone
	}
	return chunkenc.ValHistogram
}

// readSum reads a float in the encoding of an XOR chunk.
func (h *histogramIterator) readSum() {
	if h.r.read(1) == 0 {
		return
	}
	if h.r.read(1) == 1 {
		h.leading = int(h.r.read(5))
		h.trailing = 64 - h.leading - cmp.Or(int(h.r.read(6)), 64)
	}
	h.sum ^= h.r.read(64-h.leading-h.trailing) << uint(h.trailing)
}

// Seek implements chunkenc.Iterator.
func (h *histogramIterator) Seek(t int64) chunkenc.ValueType {
	for h.err != nil || h.read == 0 || h.AtT() < t {
		if h.Next() == chunkenc.ValNone {
			return chunkenc.ValNone
		}
	}
	return chunkenc.ValHistogram
}

func (h *histogramIterator) hint() histogram.CounterResetHint {
	switch {
	case h.isGauge:
		return histogram.GaugeType
	case h.read > 1:
		return histogram.NotCounterReset
	}
	return histogram.UnknownCounterReset
}

// AtHistogram implements chunkenc.Iterator.
func (h *histogramIterator) AtHistogram(out *histogram.Histogram) (int64, *histogram.Histogram) {
	if out == nil || h.sum == value.StaleNaN {
		out = &histogram.Histogram{}
	}
	if out.Sum = math.Float64frombits(h.sum); h.sum == value.StaleNaN {
		return h.AtT(), out
	}
	l := &h.layout
	out.CounterResetHint, out.Schema, out.ZeroThreshold, out.CustomValues = h.hint(), l.Schema, l.ZeroThreshold, l.CustomValues
	out.Count, out.ZeroCount = uint64(h.header[1].value), uint64(h.header[2].value)
	out.PositiveSpans, out.NegativeSpans = append(out.PositiveSpans[:0], l.PositiveSpans...), append(out.NegativeSpans[:0], l.NegativeSpans...)
	out.PositiveBuckets, out.NegativeBuckets = differences(out.PositiveBuckets, h.buckets[:h.positives]), differences(out.NegativeBuckets, h.buckets[h.positives:])
	return h.AtT(), out
}

// AtFloatHistogram implements chunkenc.Iterator.
func (h *histogramIterator) AtFloatHistogram(out *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	if out == nil || h.sum == value.StaleNaN {
		out = &histogram.FloatHistogram{}
	}
	if out.Sum = math.Float64frombits(h.sum); h.sum == value.StaleNaN {
		return h.AtT(), out
	}
	l := &h.layout
	out.CounterResetHint, out.Schema, out.ZeroThreshold, out.CustomValues = h.hint(), l.Schema, l.ZeroThreshold, l.CustomValues
	out.Count, out.ZeroCount = float64(uint64(h.header[1].value)), float64(uint64(h.header[2].value))
	out.PositiveSpans, out.NegativeSpans = append(out.PositiveSpans[:0], l.PositiveSpans...), append(out.NegativeSpans[:0], l.NegativeSpans...)
	out.PositiveBuckets, out.NegativeBuckets = counts(out.PositiveBuckets, h.buckets[:h.positives]), counts(out.NegativeBuckets, h.buckets[h.positives:])
	return h.AtT(), out
}

func differences(out []int64, buckets []slope) []int64 {
	out = slices.Grow(out[:0], len(buckets))[:len(buckets)]
	for i, b := range buckets {
		out[i] = b.value
	}
	return out
}

func counts(out []float64, buckets []slope) []float64 {
	out = slices.Grow(out[:0], len(buckets))[:len(buckets)]
	var count float64
	for i, b := range buckets {
		count += float64(b.value)
		out[i] = count
	}
	return out
}

// At implements chunkenc.Iterator.
func (*histogramIterator) At() (int64, float64) { panic("cannot call At on a histogram chunk") }

// AtT implements chunkenc.Iterator.
func (h *histogramIterator) AtT() int64 {
	if h.read == 0 {
		return math.MinInt64
	}
	return h.header[0].value
}

// AtST implements chunkenc.Iterator.
func (*histogramIterator) AtST() int64 { return 0 }

// Err implements chunkenc.Iterator.
func (h *histogramIterator) Err() error { return h.err }

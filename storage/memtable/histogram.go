// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"math/bits"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// steadyEncoder writes the same bytes as chunkenc.HistogramAppender, for counter histograms whose
// buckets stay the same and never decrease. That appender takes several times as long, because it
// aligns the two layouts for each sample, and writes single bits.
type steadyEncoder struct {
	out run // Its value and XOR window are those of the sum.

	schema             int32
	zeroThreshold      float64
	positive, negative []histogram.Span
	bounds             []float64

	time, count, zeroCount slope
	buckets                []slope // First the positive ones, then the negative ones.
}

// slope is a number that is encoded by the change of its delta.
type slope struct{ value, delta int64 }

// next moves to v, and returns the change of the delta.
func (s *slope) next(v int64) int64 {
	change := v - s.value - s.delta
	s.value, s.delta = v, v-s.value
	return change
}

// isCounter reports whether x may be in the chunk of a steadyEncoder.
func (x Sample) isCounter() bool {
	return x.H != nil && x.H.CounterResetHint != histogram.GaugeType && !value.IsStaleNaN(x.H.Sum)
}

// newSteadyEncoder starts a chunk with the sample h.
func newSteadyEncoder(t int64, h *histogram.Histogram) *steadyEncoder {
	e := &steadyEncoder{
		out:    run{leading: noWindow, value: math.Float64bits(h.Sum)},
		schema: h.Schema, zeroThreshold: h.ZeroThreshold,
		positive: slices.Clone(h.PositiveSpans), negative: slices.Clone(h.NegativeSpans), bounds: slices.Clone(h.CustomValues),
		time: slope{value: t}, count: slope{value: int64(h.Count)}, zeroCount: slope{value: int64(h.ZeroCount)},
		buckets: make([]slope, 0, len(h.PositiveBuckets)+len(h.NegativeBuckets)),
	}
	header := chunkenc.UnknownCounterReset
	if h.CounterResetHint == histogram.CounterReset {
		header = chunkenc.CounterReset
	}
	e.out.bytes = append(allocBytes(constantChunkBytes), 0, 1, byte(header))
	w := e.unsigned(e.unsigned(e.signed(e.layout(), t), h.Count), h.ZeroCount)
	w = e.put(w, e.out.value, 64)
	for _, side := range [...][]int64{h.PositiveBuckets, h.NegativeBuckets} {
		for _, b := range side {
			e.buckets = append(e.buckets, slope{value: b})
			w = e.signed(w, b)
		}
	}
	e.out.write(w.bits, w.n)
	return e
}

// layout encodes what all samples of the chunk share. Like the methods below, it returns the bits
// that the caller still has to write.
func (e *steadyEncoder) layout() (w word) {
	switch fraction, exponent := math.Frexp(e.zeroThreshold); {
	case e.zeroThreshold == 0:
		w = word{0, 8}
	case fraction == 0.5 && -242 <= exponent && exponent <= 11:
		w = word{uint64(exponent + 243), 8}
	default:
		w = e.put(word{math.MaxUint8, 8}, math.Float64bits(e.zeroThreshold), 64)
	}
	w = e.signed(w, int64(e.schema))
	for _, spans := range [...][]histogram.Span{e.positive, e.negative} {
		w = e.unsigned(w, uint64(len(spans)))
		for _, s := range spans {
			w = e.signed(e.unsigned(w, uint64(s.Length)), int64(s.Offset))
		}
	}
	if !histogram.IsCustomBucketsSchema(e.schema) {
		return w
	}
	w = e.unsigned(w, uint64(len(e.bounds)))
	for _, bound := range e.bounds {
		thousandths := bound * 1000
		if 0 <= thousandths && thousandths <= 1<<25-2 && math.Round(thousandths)/1000 == bound {
			w = e.unsigned(w, uint64(math.Round(thousandths))+1)
		} else {
			w = e.put(e.put(w, 0, 1), math.Float64bits(bound), 64)
		}
	}
	return w
}

// accepts reports whether x continues the chunk without a reset or a change of layout.
func (e *steadyEncoder) accepts(x Sample) bool {
	h := x.H
	if !x.isCounter() || h.CounterResetHint == histogram.CounterReset {
		return false
	}
	sameLayout := h.Schema == e.schema && h.ZeroThreshold == e.zeroThreshold && slices.Equal(h.CustomValues, e.bounds) &&
		slices.Equal(h.PositiveSpans, e.positive) && slices.Equal(h.NegativeSpans, e.negative)
	return sameLayout && h.Count >= uint64(e.count.value) && h.ZeroCount >= uint64(e.zeroCount.value) &&
		noneDecreases(e.buckets, h.PositiveBuckets) && noneDecreases(e.buckets[len(h.PositiveBuckets):], h.NegativeBuckets)
}

// noneDecreases compares bucket counts. Each is given as the difference from its neighbor.
func noneDecreases(before []slope, after []int64) bool {
	var was, is int64
	for i, b := range after {
		was, is = was+before[i].value, is+b
		if is < was {
			return false
		}
	}
	return true
}

// add appends a sample that e accepts.
func (e *steadyEncoder) add(t int64, h *histogram.Histogram) {
	w := e.signed(word{}, e.time.next(t))
	w = e.signed(w, e.count.next(int64(h.Count)))
	w = e.signed(w, e.zeroCount.next(int64(h.ZeroCount)))
	w = e.sum(w, math.Float64bits(h.Sum))
	rest := e.buckets
	for _, side := range [...][]int64{h.PositiveBuckets, h.NegativeBuckets} {
		for i, b := range side {
			change := rest[i].next(b)
			if change == 0 && w.n < 64 {
				w = w.append(0, 1)
			} else {
				w = e.signed(w, change)
			}
		}
		rest = rest[len(side):]
	}
	e.out.write(w.bits, w.n)
	e.out.bytes[1]++ // The sample count, which maxChunkSamples keeps within one byte.
}

// sum is like run.writeChange, but keeps a window for as long as it can. The size of a chunk decides
// where the next one starts, and thus which samples have a counter reset hint.
func (e *steadyEncoder) sum(w word, sum uint64) word {
	r := &e.out
	x := sum ^ r.value
	r.value = sum
	if x == 0 {
		return e.put(w, 0, 1)
	}
	leading, trailing := zeros(x)
	window := word{0b10, 2}
	if r.leading == noWindow || leading < r.leading || trailing < r.trailing {
		window = r.openWindow(word{}, leading, trailing)
	}
	return e.put(e.put(w, window.bits, window.n), x>>r.trailing, int(64-r.leading-r.trailing))
}

// put appends the n bits of x to w, and writes w first if they do not fit.
func (e *steadyEncoder) put(w word, x uint64, n int) word {
	if w.n+n <= 64 {
		return w.append(x, n)
	}
	e.out.write(w.bits, w.n)
	return word{x, n}
}

// varbitCodes has the prefix and the size of a number, by the number of bits that it needs.
var varbitCodes = func() (codes [66]struct{ prefix, prefixSize, size uint8 }) {
	sizes := []uint8{0, 3, 6, 9, 12, 18, 25, 56, 64}
	for needed := range codes {
		ones, _ := slices.BinarySearch(sizes, uint8(min(needed, 64)))
		c := &codes[needed]
		c.prefixSize, c.size = uint8(min(ones+1, 8)), sizes[ones]
		c.prefix = uint8(math.MaxUint8<<(8-ones)) >> (8 - c.prefixSize)
	}
	return codes
}()

func (e *steadyEncoder) unsigned(w word, x uint64) word { return e.varbit(w, x, bits.Len64(x)) }

// signed encodes x in n bits if -2^(n-1) < x <= 2^(n-1).
func (e *steadyEncoder) signed(w word, x int64) word {
	if x == 0 {
		return e.put(w, 0, 1)
	}
	magnitude := uint64(x-1) ^ uint64(x>>63)
	return e.varbit(w, uint64(x), bits.Len64(magnitude)+1)
}

func (e *steadyEncoder) varbit(w word, x uint64, needed int) word {
	c := varbitCodes[needed]
	if c.size == 64 {
		return e.put(e.put(w, uint64(c.prefix), int(c.prefixSize)), x, 64)
	}
	return e.put(w, uint64(c.prefix)<<c.size|x&(1<<c.size-1), int(c.prefixSize+c.size))
}

// handOver replaces the steadyEncoder of o, if it has one, with TSDB's appender. It has to encode the
// samples again, because TSDB cannot continue a chunk that ends within a byte.
func (o *tsdbChunk) handOver() error {
	if o.steady == nil {
		return nil
	}
	c := chunkenc.NewHistogramChunk()
	app, err := c.Appender()
	if err != nil {
		return err
	}
	header := chunkenc.CounterResetHeader(o.Bytes()[2])
	it, h := o.Iterator(nil), &histogram.Histogram{}
	for it.Next() != chunkenc.ValNone {
		var t int64
		t, h = it.AtHistogram(h)
		if header == chunkenc.CounterReset && t == o.mint {
			h.CounterResetHint = histogram.CounterReset
		}
		if _, _, app, err = app.AppendHistogram(nil, 0, t, h, true); err != nil {
			return err
		}
	}
	if err := it.Err(); err != nil {
		return err
	}
	o.Chunk, o.app, o.steady = c, app, nil
	return nil
}

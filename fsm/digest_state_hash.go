// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// hasher writes values to xxhash in an unambiguous encoding.
type hasher struct {
	d   *xxhash.Digest
	buf []byte

	// Reused for each sample.
	single   seriesutil.Single
	intBuf   histogram.Histogram
	floatBuf histogram.FloatHistogram
}

func newHasher() *hasher { return &hasher{d: xxhash.New(), buf: make([]byte, 0, 4096)} }

func (h *hasher) reset() {
	h.d.Reset()
	h.buf = h.buf[:0]
}

func (h *hasher) flush() {
	_, _ = h.d.Write(h.buf) // Never fails.
	h.buf = h.buf[:0]
}

func (h *hasher) sum() uint64 {
	h.flush()
	return h.d.Sum64()
}

func (h *hasher) text() string { return fmt.Sprintf("%016x", h.sum()) }

func (h *hasher) u64(v uint64) {
	if len(h.buf)+8 > cap(h.buf) {
		h.flush()
	}
	h.buf = binary.LittleEndian.AppendUint64(h.buf, v)
}

func (h *hasher) i64(v int64) { h.u64(uint64(v)) }

func (h *hasher) f64(v float64) { h.u64(math.Float64bits(v)) }

func (h *hasher) str(s string) {
	h.u64(uint64(len(s)))
	if len(h.buf)+len(s) <= cap(h.buf) {
		h.buf = append(h.buf, s...)
		return
	}
	h.flush()
	_, _ = h.d.WriteString(s)
}

func (h *hasher) labels(ls labels.Labels) {
	h.u64(uint64(ls.Len()))
	ls.Range(func(l labels.Label) {
		h.str(l.Name)
		h.str(l.Value)
	})
}

// Tags for the type of a hashed sample.
const (
	hashFloat = iota
	hashStale
	hashHistogram
	hashFloatHistogram
	hashStart          // Precedes the start timestamp, if any, which is hashed before the type.
	hashGauge = 1 << 8 // ORed into the type of a gauge histogram.
)

// samples hashes the samples of a series and returns their number. Of several samples with the same
// timestamp, only the first counts.
func (h *hasher) samples(ctx context.Context, it chunkenc.Iterator, p *Pacer) (n uint64, err error) {
	last := int64(math.MinInt64) // Not a valid timestamp.
	for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
		if err := p.Step(ctx); err != nil {
			return n, err
		}
		switch {
		case it.AtT() == last:
		case vt == chunkenc.ValFloat && it.AtST() == 0:
			n += h.floatBatch(h.single.Batch(it, math.MaxInt64))
		default:
			h.value(h.sampleAt(it, vt))
			n++
		}
		last = it.AtT()
	}
	return n, p.Step(ctx)
}

// floatBatch is a faster form of value for floats without start timestamps. It returns the number
// of distinct timestamps.
func (h *hasher) floatBatch(times []int64, values []float64) (n uint64) {
	const sampleBytes = 24
	if len(h.buf)+sampleBytes*len(times) > cap(h.buf) {
		h.flush()
	}
	buf := h.buf
	for i, t := range times {
		if i > 0 && t == times[i-1] {
			continue
		}
		n++
		buf = binary.LittleEndian.AppendUint64(buf, uint64(t))
		if value.IsStaleNaN(values[i]) {
			buf = binary.LittleEndian.AppendUint64(buf, hashStale)
			continue
		}
		buf = binary.LittleEndian.AppendUint64(buf, hashFloat)
		buf = binary.LittleEndian.AppendUint64(buf, math.Float64bits(values[i]))
	}
	h.buf = buf
	return n
}

// sampleAt is like storage.SampleAt, but a histogram is only valid until the next call.
func (h *hasher) sampleAt(it chunkenc.Iterator, vt chunkenc.ValueType) storage.Sample {
	x := storage.Sample{ST: it.AtST()}
	switch vt {
	case chunkenc.ValHistogram:
		x.T, x.H = it.AtHistogram(&h.intBuf)
	case chunkenc.ValFloatHistogram:
		x.T, x.FH = it.AtFloatHistogram(&h.floatBuf)
	default:
		x.T, x.V = it.At()
	}
	return x
}

// value hashes a sample. It ignores details that depend on the layout: the type of a stale marker,
// the counter reset hint, and the spans and empty buckets of a histogram.
func (h *hasher) value(x storage.Sample) {
	h.i64(x.T)
	if x.ST != 0 { // Backups store these hashes, so they must not change.
		h.u64(hashStart)
		h.i64(x.ST)
	}
	switch {
	case x.IsStale():
		h.u64(hashStale)
	case x.H != nil:
		h.histogram(x.H)
	case x.FH != nil:
		h.floatHistogram(x.FH)
	default:
		h.u64(hashFloat)
		h.f64(x.V)
	}
}

// pairs hashes the HA deduplication state of the replicas and their series.
func (h *hasher) pairs(s *snapshot.State) {
	h.u64(uint64(s.Header.LastReplica))
	h.u64(uint64(len(s.Header.Replicas)))
	for _, r := range s.Header.Replicas {
		h.u64(uint64(r.Number))
		h.str(r.Name)
		h.i64(r.Newest)
	}
	h.u64(uint64(len(s.Pairs)))
	for _, x := range s.Pairs {
		for _, v := range []uint64{
			x.ID, uint64(x.Holder), uint64(x.Newest), uint64(x.Last),
			uint64(x.Every), uint64(x.Ago), uint64(x.Spare.By),
		} {
			h.u64(v)
		}
		h.i64(x.Since)
		h.i64(x.Alone)
		if x.Spare.By != 0 {
			h.value(x.Spare.Sample)
		}
	}
}

func gaugeBit(c histogram.CounterResetHint) uint64 {
	if c == histogram.GaugeType {
		return hashGauge
	}
	return 0
}

func (h *hasher) histogram(x *histogram.Histogram) {
	h.u64(hashHistogram | gaugeBit(x.CounterResetHint))
	h.i64(int64(x.Schema))
	h.f64(x.ZeroThreshold)
	h.u64(x.ZeroCount)
	h.u64(x.Count)
	h.f64(x.Sum)
	buckets(h, x.PositiveSpans, x.PositiveBuckets, addDelta)
	buckets(h, x.NegativeSpans, x.NegativeBuckets, addDelta)
	h.floats(x.CustomValues)
}

func (h *hasher) floatHistogram(x *histogram.FloatHistogram) {
	h.u64(hashFloatHistogram | gaugeBit(x.CounterResetHint))
	h.i64(int64(x.Schema))
	h.f64(x.ZeroThreshold)
	h.f64(x.ZeroCount)
	h.f64(x.Count)
	h.f64(x.Sum)
	buckets(h, x.PositiveSpans, x.PositiveBuckets, floatCount)
	buckets(h, x.NegativeSpans, x.NegativeBuckets, floatCount)
	h.floats(x.CustomValues)
}

// buckets hashes the index and count of the non-empty buckets on one side. decode returns the bits
// of a count from those of the previous one. Prometheus's bucket iterators would allocate memory
// and compute the bounds of each bucket.
func buckets[C int64 | float64](h *hasher, spans []histogram.Span, encoded []C, decode func(uint64, C) uint64) {
	var index int32
	var count, used uint64
	for _, span := range spans {
		index += span.Offset
		n := min(int(span.Length), len(encoded))
		for _, c := range encoded[:n] {
			count = decode(count, c)
			if count != 0 {
				h.i64(int64(index))
				h.u64(count)
				used++
			}
			index++
		}
		encoded = encoded[n:]
	}
	h.u64(used)
}

func addDelta(previous uint64, delta int64) uint64 { return previous + uint64(delta) }

func floatCount(_ uint64, count float64) uint64 {
	if count == 0 { // Includes negative zero.
		return 0
	}
	return math.Float64bits(count)
}

func (h *hasher) floats(vs []float64) {
	h.u64(uint64(len(vs)))
	for _, v := range vs {
		h.f64(v)
	}
}

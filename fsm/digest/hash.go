// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package digest

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/storage"
)

// hasher writes values to xxhash in an unambiguous encoding.
type hasher struct {
	d   *xxhash.Digest
	buf []byte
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

// sample hashes the iterator's current sample and returns its timestamp. It ignores details that
// depend on the layout: the type of a stale marker, the counter reset hint, and the spans and empty
// buckets of a histogram.
func (h *hasher) sample(it chunkenc.Iterator, vt chunkenc.ValueType) int64 {
	return h.value(storage.SampleAt(it, vt))
}

func (h *hasher) value(x storage.Sample) int64 {
	h.i64(x.T)
	if x.ST != 0 { // Samples without a start timestamp hash as in older versions.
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
		if !plant.BlindDigest {
			h.f64(x.V)
		}
	}
	return x.T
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
	buckets(h, func(n uint64) uint64 { return n }, x.PositiveBucketIterator(), x.NegativeBucketIterator())
	h.floats(x.CustomValues)
}

func (h *hasher) floatHistogram(x *histogram.FloatHistogram) {
	h.u64(hashFloatHistogram | gaugeBit(x.CounterResetHint))
	h.i64(int64(x.Schema))
	h.f64(x.ZeroThreshold)
	h.f64(x.ZeroCount)
	h.f64(x.Count)
	h.f64(x.Sum)
	buckets(h, math.Float64bits, x.PositiveBucketIterator(), x.NegativeBucketIterator())
	h.floats(x.CustomValues)
}

// buckets hashes the index and count of the non-empty buckets on each side.
func buckets[C histogram.BucketCount](h *hasher, bits func(C) uint64, sides ...histogram.BucketIterator[C]) {
	for _, it := range sides {
		used := uint64(0)
		for it.Next() {
			if b := it.At(); b.Count != 0 { // Also skips negative zero.
				h.i64(int64(b.Index))
				h.u64(bits(b.Count))
				used++
			}
		}
		h.u64(used)
	}
}

func (h *hasher) floats(vs []float64) {
	h.u64(uint64(len(vs)))
	for _, v := range vs {
		h.f64(v)
	}
}

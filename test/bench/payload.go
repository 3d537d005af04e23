// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/klauspost/compress/snappy"
)

// Millisecond timestamps in this range (the years 2004 to 2109) encode as six-byte varints, so they
// can be patched in place.
const (
	minTime = 1 << 40
	maxTime = 1<<42 - 1
)

// series is a time series whose values are generated on demand.
type series struct {
	labels  [][2]string // Sorted by name.
	counter bool
	random  bool
	value   float64
}

// newSeries returns the i-th series with n labels: the metric name, a unique ID, and labels that
// resemble target labels.
func newSeries(i, n int, counter bool) *series {
	name := fmt.Sprintf("bench_metric_%d", i%100)
	if counter {
		name += "_total"
	}
	s := &series{counter: counter, labels: [][2]string{
		{"__name__", name},
		{"id", fmt.Sprintf("series-%07d", i)},
	}}
	for j := range n - 2 {
		// These names sort after "id". The values repeat across series, like pod, zone and job
		// labels.
		s.labels = append(s.labels, [2]string{fmt.Sprintf("label_%02d", j), fmt.Sprintf("value-%d-%d", j, i%(10*(j+1)))})
	}
	return s
}

// next advances the series and returns its new value. A counter grows by an integer, a gauge moves
// by a step with two decimal places, and a random series takes an unrelated value.
func (s *series) next(rng *rand.Rand) float64 {
	switch {
	case s.random:
		s.value = rng.Float64()
	case s.counter:
		s.value += float64(rng.IntN(100))
	default:
		s.value = math.Round(s.value*100+rng.Float64()*200-100) / 100
	}
	return s.value
}

// payload is an encoded request with one sample for each of a fixed list of series. Not safe for
// concurrent use.
type payload struct {
	series []*series
	raw    []byte // The uncompressed protobuf message.
	// Offset in raw of each 8-byte value, which is followed by a tag byte and the 6-byte timestamp.
	values []int
	packed []byte // Reused buffer for the compressed request.
}

// fill patches the next values and the timestamp t (in milliseconds) into the request, and returns
// it compressed. The result is valid until the next call.
func (p *payload) fill(t int64, rng *rand.Rand) []byte {
	for i, at := range p.values {
		binary.LittleEndian.PutUint64(p.raw[at:], math.Float64bits(p.series[i].next(rng)))
		binary.PutUvarint(p.raw[at+9:], uint64(t))
	}
	p.packed = snappy.Encode(p.packed[:cap(p.packed)], p.raw)
	return p.packed
}

// sampleBytes returns an encoded placeholder sample, with the value at offset 1 and the timestamp
// at offset 10. In both remote write versions, field 1 is the double value and field 2 is the int64
// timestamp.
func sampleBytes() []byte {
	b := append(make([]byte, 0, 16), 1<<3|1)
	b = append(b, make([]byte, 8)...)
	b = append(b, 2<<3)
	return binary.AppendUvarint(b, minTime)
}

// field appends a length-delimited protobuf field.
func field(b []byte, number int, content []byte) []byte {
	b = binary.AppendUvarint(b, uint64(number<<3|2))
	b = binary.AppendUvarint(b, uint64(len(content)))
	return append(b, content...)
}

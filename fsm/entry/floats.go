// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/record"
)

// appendFloats appends the content of a float section to b. The section has three parts:
//
//   - The number of samples, as a uvarint.
//   - The refs and timestamps, run-length encoded. A run is a sample count (uvarint), a ref delta
//     and a time delta (varints). Each sample in the run differs from its predecessor by both
//     deltas. This is compact because the samples of a scrape have one timestamp and consecutive
//     refs.
//   - The values, big endian and without trailing zero bytes, which integers and other numbers with
//     few significant bits have. Values come in pairs: one byte holds the length of the first (high
//     nibble) and of the second (low nibble), and the bytes of both follow.

func appendFloats(b []byte, xs []record.RefSample) []byte {
	b = binary.AppendUvarint(b, uint64(len(xs)))
	var last record.RefSample
	for i := 0; i < len(xs); {
		series, time, n := xs[i].Ref-last.Ref, xs[i].T-last.T, 1
		for last = xs[i]; i+n < len(xs) && xs[i+n].Ref-last.Ref == series && xs[i+n].T-last.T == time; n++ {
			last = xs[i+n]
		}
		b = binary.AppendUvarint(b, uint64(n))
		b = binary.AppendVarint(binary.AppendVarint(b, int64(series)), time)
		i += n
	}
	for i := 0; i < len(xs); i += 2 {
		sizes := len(b)
		b = append(b, 0)
		var n [2]int
		for j := range xs[i:min(i+2, len(xs))] {
			v := math.Float64bits(xs[i+j].V)
			n[j] = 8 - bits.TrailingZeros64(v)/8
			b = binary.BigEndian.AppendUint64(b, v)
			b = b[:len(b)-8+n[j]]
		}
		b[sizes] = byte(n[0]<<4 | n[1])
	}
	return b
}

// decodeFloats decodes the content of a float section and appends the samples to xs.
func decodeFloats(p []byte, xs []record.RefSample) ([]record.RefSample, error) {
	d, err := openFloats(p)
	if err != nil {
		return xs, err
	}
	return d.read(xs, d.left)
}

// floatDecoder reads the samples of a float section.
type floatDecoder struct {
	left   int // Samples that have not been read.
	runs   encoding.Decbuf
	values []byte // Nil before the first read.

	last                record.RefSample
	inRun               int // Samples that the current run has left.
	refDelta, timeDelta int64
}

func openFloats(p []byte) (floatDecoder, error) {
	d := floatDecoder{runs: encoding.Decbuf{B: p}}
	count := d.runs.Uvarint64()
	if count > 2*uint64(len(p)) {
		return d, fmt.Errorf("%w: %d floats in %d bytes", ErrFormat, count, len(p))
	}
	d.left = int(count)
	return d, d.runs.E
}

// read appends the next n samples to xs. n must be even, except in the last call.
func (d *floatDecoder) read(xs []record.RefSample, n int) ([]record.RefSample, error) {
	from := len(xs)
	xs = slices.Grow(xs, n)
	for end := from + n; len(xs) < end; {
		if d.inRun == 0 {
			if err := d.nextRun(); err != nil {
				return xs, err
			}
		}
		last, count := d.last, min(d.inRun, end-len(xs))
		for range count {
			last.Ref += chunks.HeadSeriesRef(d.refDelta)
			last.T += d.timeDelta
			xs = append(xs, last)
		}
		d.last = last
		d.inRun -= count
		d.left -= count
	}
	if d.values == nil {
		// The values follow the last run.
		ahead := *d
		for ahead.left -= ahead.inRun; ahead.left > 0; ahead.left -= ahead.inRun {
			if err := ahead.nextRun(); err != nil {
				return xs, err
			}
		}
		d.values = ahead.runs.B
	}
	var err error
	d.values, err = decodeFloatValues(d.values, xs[from:])
	if err == nil && d.left == 0 && len(d.values) > 0 {
		err = fmt.Errorf("%w: %d trailing bytes", ErrFormat, len(d.values))
	}
	return xs, err
}

func (d *floatDecoder) nextRun() error {
	n := d.runs.Uvarint64()
	d.refDelta, d.timeDelta = d.runs.Varint64(), d.runs.Varint64()
	if n == 0 || n > uint64(d.left) {
		return fmt.Errorf("%w: run of %d floats with %d remaining", ErrFormat, n, d.left)
	}
	d.inRun = int(n)
	return d.runs.E
}

// decodeFloatValues sets the values of xs, and returns the bytes that follow them.
func decodeFloatValues(rest []byte, xs []record.RefSample) ([]byte, error) {
	end := len(xs)
	for i := 0; i < end; i += 2 {
		if len(rest) == 0 {
			return nil, encoding.ErrInvalidSize
		}
		sizes := [2]int{int(rest[0] >> 4), int(rest[0] & 15)}
		rest = rest[1:]
		for j, n := range sizes {
			if n > 8 || n > len(rest) || i+j == end && n > 0 {
				return nil, encoding.ErrInvalidSize
			}
			if i+j == end {
				break
			}
			var v uint64
			if len(rest) >= 8 {
				v = binary.BigEndian.Uint64(rest) &^ (1<<(64-8*n) - 1)
			} else {
				for k, c := range rest[:n] {
					v |= uint64(c) << (56 - 8*k)
				}
			}
			xs[i+j].V = math.Float64frombits(v)
			rest = rest[n:]
		}
	}
	return rest, nil
}

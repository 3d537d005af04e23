// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"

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
	d := encoding.Decbuf{B: p}
	count := d.Uvarint64()
	if count > 2*uint64(len(p)) {
		return xs, fmt.Errorf("%w: %d floats in %d bytes", ErrFormat, count, len(p))
	}
	from, end := len(xs), len(xs)+int(count)
	var last record.RefSample
	for len(xs) < end && d.E == nil {
		n, series, time := d.Uvarint64(), d.Varint64(), d.Varint64()
		if n == 0 || n > uint64(end-len(xs)) {
			return xs, fmt.Errorf("%w: run of %d floats with %d remaining", ErrFormat, n, end-len(xs))
		}
		for range n {
			last.Ref += chunks.HeadSeriesRef(series)
			last.T += time
			xs = append(xs, last)
		}
	}
	if d.E != nil {
		return xs, d.E
	}
	rest := d.B
	for i := from; i < end; i += 2 {
		if len(rest) == 0 {
			return xs, encoding.ErrInvalidSize
		}
		sizes := [2]int{int(rest[0] >> 4), int(rest[0] & 15)}
		rest = rest[1:]
		for j, n := range sizes {
			if n > 8 || n > len(rest) || i+j == end && n > 0 {
				return xs, encoding.ErrInvalidSize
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
	if len(rest) > 0 {
		return xs, fmt.Errorf("%w: %d trailing bytes", ErrFormat, len(rest))
	}
	return xs, nil
}

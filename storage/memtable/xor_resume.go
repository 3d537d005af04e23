// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// load fills an empty run with chunks from a memtable file. A float chunk at the end stays open,
// because a second chunk would double the memory of the samples after every restart.
func (r *run) load(chunks []chunk) {
	last := chunks[len(chunks)-1]
	r.maxt = last.maxt
	hasRoom := last.samples() > 0 && last.samples() < maxChunkSamples
	if last.encoding == chunkenc.EncXOR && hasRoom {
		r.bytes, r.n, r.leading = last.data, uint8(last.samples()), loadedWindow
		chunks = chunks[:len(chunks)-1]
	}
	if len(chunks) > 0 {
		r.extra = &runExtra{full: slices.Clone(chunks)}
	}
}

// knowsValue reports whether r.value is the newest sample.
func (r *run) knowsValue() bool { return r.bytes != nil && r.leading != loadedWindow }

// resume recovers the encoder's state from a loaded chunk. That is left to the first append, so
// that it does not delay the loading. It also cuts off the samples that followed the Mark.
func (r *run) resume() {
	in := bitReader{data: r.bytes, pos: 16}
	in.uvarint() // The first timestamp.
	r.value, r.leading, r.trailing = in.read(64), noWindow, 0
	for i := 1; i < int(r.n); i++ {
		// Most samples repeat the interval and the value, which takes two zero bits.
		repeats := min(bits.LeadingZeros64(in.peek())/2, int(r.n)-i)
		if i > 1 && repeats > 0 {
			in.pos += 2 * uint(repeats)
			i += repeats - 1
			continue
		}
		if i == 1 {
			r.step = int64(in.uvarint())
		} else {
			r.step += in.deltaOfDelta()
		}
		if in.read(1) == 0 {
			continue
		}
		if in.read(1) == 1 {
			r.leading = uint8(in.read(5))
			width := uint8(in.read(6)) // 64 is encoded as 0.
			r.trailing = (64 - r.leading - width) & 63
		}
		r.value ^= in.read(uint(64-r.leading-r.trailing)) << r.trailing
	}
	end := min(in.pos, 8*uint(len(r.bytes)))
	r.bytes, r.free = r.bytes[:(end+7)/8], uint8(-end%8)
	r.bytes[len(r.bytes)-1] &= 0xff << r.free
}

// bitReader reads a chunk, followed by any number of zeros.
type bitReader struct {
	data []byte
	pos  uint // In bits.
}

// peek returns the next 64 bits.
func (b *bitReader) peek() uint64 {
	rest := b.data[min(b.pos/8, uint(len(b.data))):]
	if len(rest) <= wordBytes {
		var padded [wordBytes + 1]byte
		copy(padded[:], rest)
		rest = padded[:]
	}
	used := b.pos % 8
	return binary.BigEndian.Uint64(rest)<<used | uint64(rest[wordBytes])>>(8-used)
}

// read consumes the next n bits, at most 64.
func (b *bitReader) read(n uint) uint64 {
	x := b.peek() >> (64 - n)
	b.pos += n
	return x
}

// uvarint must be called at the start of a byte.
func (b *bitReader) uvarint() uint64 {
	x, size := binary.Uvarint(b.data[min(b.pos/8, uint(len(b.data))):])
	b.pos += 8 * uint(max(size, 0))
	return x
}

// deltaOfDelta reads what run.addDeltaOfDelta has encoded.
func (b *bitReader) deltaOfDelta() int64 {
	for _, n := range [...]uint{0, 14, 17, 20} {
		if b.read(1) == 1 {
			continue
		}
		d := int64(b.read(n))
		if d > 1<<n/2 {
			d -= 1 << n
		}
		return d
	}
	return int64(b.read(64))
}

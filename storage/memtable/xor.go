// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
)

const (
	// initialChunkBytes is the initial capacity of the first chunk of a series. It is small, because
	// memory use peaks after a freeze, when all series start in a new Table.
	initialChunkBytes = 32
	// constantChunkBytes is the capacity that a full chunk needs if its value never changes.
	constantChunkBytes = 64
	// wordBytes is the number of bytes that write stores at once.
	wordBytes = 8
	// noWindow is the value of run.leading until the first value change in a chunk.
	noWindow = 0xff
	// loadedWindow is the value of run.leading until a chunk from a file is resumed.
	loadedWindow = 0xfe
	// windowBits is the number of bits needed to declare a new window. See run.writeChange.
	windowBits = 11
)

// addFloat appends a sample to the open float chunk, in the format of chunkenc.XORChunk. Unlike in
// TSDB, the encoder state is stored inline in the series, because with many series the cost of an
// append is dominated by cache misses.
func (r *run) addFloat(t int64, v float64) {
	value := math.Float64bits(v)
	switch {
	case r.n > 1 && t-r.maxt == r.step: // Fast path of addTime for a regular interval.
		r.maxt = t
		r.n++
		r.writeChange(word{0, 1}, value^r.value)
	case r.n == 0:
		// The two zero bytes are reserved for the sample count.
		r.bytes = binary.AppendVarint(append(r.bytes, 0, 0), t)
		r.free, r.leading, r.trailing = 0, noWindow, 0
		r.write(value, 64)
		r.maxt, r.n, r.bookmarks = t, 1, [bookmarksPerRun]bookmark{}
	default:
		if r.leading == loadedWindow {
			r.resume()
		}
		r.writeChange(r.addTime(t), value^r.value)
	}
	r.value = value
	if r.n%samplesPerBookmark == 0 {
		r.addBookmark()
	}
}

// word holds pending output in the low n bits of bits. It lets a sample of up to 64 bits be written
// with a single store.
type word struct {
	bits uint64
	n    int
}

// append returns w followed by the n bits of x.
func (w word) append(x uint64, n int) word { return word{w.bits<<n | x, w.n + n} }

// addTime encodes the timestamp of a sample other than the first in the chunk. It returns the bits
// that the caller still has to write.
func (r *run) addTime(t int64) (w word) {
	step := t - r.maxt
	if r.n == 1 {
		r.bytes = binary.AppendUvarint(r.bytes, uint64(step))
	} else {
		w = r.addDeltaOfDelta(step - r.step)
	}
	r.step, r.maxt = step, t
	r.n++
	return w
}

// addDeltaOfDelta encodes d, the change in the interval between samples. It returns the bits that
// the caller still has to write.
func (r *run) addDeltaOfDelta(d int64) word {
	fits := func(n int) bool { return -(1<<(n-1)-1) <= d && d <= 1<<(n-1) }
	low := func(n int) uint64 { return uint64(d) & (1<<n - 1) }
	switch {
	case d == 0:
		return word{0, 1}
	case fits(14):
		return word{0b10<<14 | low(14), 16}
	case fits(17):
		return word{0b110<<17 | low(17), 20}
	case fits(20):
		return word{0b1110<<20 | low(20), 24}
	default:
		r.write(0b1111, 4)
		r.write(uint64(d), 64)
		return word{}
	}
}

// writeChange writes w followed by x, the XOR of a value with its predecessor. Only a window of x
// is written, without the leading and trailing zeros. The previous window is reused unless x does
// not fit in it, or a narrower window saves more bits than it costs to declare. TSDB's encoder
// reuses a window for as long as it can, which takes more space.
func (r *run) writeChange(w word, x uint64) {
	if x == 0 {
		r.write(w.bits<<1, w.n+1)
		return
	}
	leading, trailing := zeros(x)
	if r.leading != noWindow && leading >= r.leading && trailing >= r.trailing && leading-r.leading+trailing-r.trailing <= windowBits {
		w = w.append(0b10, 2)
	} else {
		w = r.openWindow(w, leading, trailing)
	}
	r.writeWindow(w, x)
}

// zeros returns the number of leading and trailing zero bits of x. The format limits the leading
// zeros to 31.
func zeros(x uint64) (leading, trailing uint8) {
	return min(uint8(bits.LeadingZeros64(x)), 31), uint8(bits.TrailingZeros64(x))
}

func (r *run) openWindow(w word, leading, trailing uint8) word {
	r.leading, r.trailing = leading, trailing
	n := uint64(64-leading-trailing) & 63 // 64 is encoded as 0.
	return w.append(0b11<<windowBits|uint64(leading)<<6|n, 2+windowBits)
}

// writeWindow writes w followed by the bits of x that are in the current window.
func (r *run) writeWindow(w word, x uint64) {
	n := int(64 - r.leading - r.trailing)
	if w.n+n > 64 {
		r.write(w.bits, w.n)
		w = word{}
	}
	w = w.append(x>>r.trailing, n)
	r.write(w.bits, w.n)
}

// allocBytes returns an empty slice with a capacity of n, rounded up to the allocator's size class.
func allocBytes(n int) []byte { return slices.Grow([]byte(nil), n) }

// write appends the low n bits of x to the open chunk. n must be between 1 and 64.
func (r *run) write(x uint64, n int) {
	x <<= 64 - n
	if r.free > 0 {
		r.bytes[len(r.bytes)-1] |= byte(x >> (64 - r.free))
		if n <= int(r.free) {
			r.free -= uint8(n)
			return
		}
		x <<= r.free
		n -= int(r.free)
	}
	size := len(r.bytes)
	// Grow more slowly than append would, because every series has such a buffer.
	if cap(r.bytes)-size < wordBytes {
		r.bytes = append(allocBytes(max(size+size/4+2*wordBytes, constantChunkBytes)), r.bytes...)
	}
	whole := (n + 7) / 8
	binary.BigEndian.PutUint64(r.bytes[size:size+wordBytes], x)
	r.bytes = r.bytes[:size+whole]
	r.free = uint8(8*whole - n)
}

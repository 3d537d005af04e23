// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// bitReader reads the numbers in a histogram chunk. Beyond the end, have is negative.
type bitReader struct {
	bits uint64 // A buffer. The next bit is the most significant one.
	have int    // Number of valid bits in the buffer.
	in   []byte // Input that has not been loaded into the buffer.
}

// fill refills the bit buffer to at least 56 bits, or with all remaining input.
func fill(bits uint64, have int, in []byte) (uint64, int, []byte) {
	if len(in) >= 8 && have >= 0 {
		// This loads more bits than it counts. The next fill loads them again.
		bits |= binary.BigEndian.Uint64(in) >> have
		return bits, have | 56, in[(63-have)>>3:]
	}
	for have <= 56 && len(in) > 0 {
		bits |= uint64(in[0]) << (56 - have)
		in = in[1:]
		have += 8
	}
	return bits, have, in
}

// read returns the next n bits.
func (r *bitReader) read(n int) uint64 {
	if n > 56 {
		return r.read(n-32)<<32 | r.read(32)
	}
	r.bits, r.have, r.in = fill(r.bits, r.have, r.in)
	x := r.bits >> (64 - n)
	r.bits, r.have = r.bits<<n, r.have-n
	return x
}

func (r *bitReader) float() float64 { return math.Float64frombits(r.read(64)) }

// varbitCode describes a number of variable length: a unary prefix, and then size bits.
type varbitCode struct {
	length, size uint8
	// For a signed number of up to 25 bits, the value is (x+bias)&mask - bias.
	bias, mask uint32
}

// varbitCodes is indexed by the first byte of a number.
var varbitCodes = func() (codes [256]varbitCode) {
	for b := range codes {
		ones := bits.LeadingZeros8(^uint8(b))
		size := [...]uint8{0, 3, 6, 9, 12, 18, 25, 56, 64}[ones]
		mask := uint32(1)<<size - 1
		codes[b] = varbitCode{uint8(min(ones+1, 8)) + size, size, mask >> 1, mask}
	}
	return codes
}()

func (r *bitReader) varbit() (x uint64, size int) {
	r.bits, r.have, r.in = fill(r.bits, r.have, r.in)
	code := varbitCodes[r.bits>>56]
	r.read(int(code.length - code.size))
	return r.read(int(code.size)), int(code.size)
}

func (r *bitReader) unsigned() uint64 {
	x, _ := r.varbit()
	return x
}

func (r *bitReader) signed() int64 {
	x, size := r.varbit()
	if size > 0 && x > 1<<(size-1) {
		x -= 1 << size
	}
	return int64(x)
}

// slope is a number that is encoded by the change of its delta.
type slope struct{ value, delta int64 }

// advance reads the next value of each number.
func (r *bitReader) advance(all []slope) {
	for {
		if all = all[r.advanceShort(all):]; len(all) == 0 {
			return
		}
		all[0].delta += r.signed()
		all[0].value += all[0].delta
		all = all[1:]
	}
}

// advanceShort is advance without calls or branches that depend on the lengths. It stops at a very
// large number and near the end of the input, and returns how many numbers it has read.
func (r *bitReader) advanceShort(all []slope) (n int) {
	buffer, have, in, at := r.bits, r.have, r.in, 0
	for ; n < len(all); n++ {
		if have < 32 {
			if at+8 > len(in) {
				break
			}
			buffer |= binary.BigEndian.Uint64(in[at:]) >> (have & 63)
			at, have = at+(63-have)>>3, have|56
		}
		code := &varbitCodes[buffer>>56]
		if code.length > 32 {
			break
		}
		s := &all[n]
		s.delta += int64((uint32(bits.RotateLeft64(buffer, int(code.length)))+code.bias)&code.mask) - int64(code.bias)
		s.value += s.delta
		buffer, have = buffer<<(code.length&63), have-int(code.length)
	}
	r.bits, r.have, r.in = buffer, have, in[at:]
	return n
}

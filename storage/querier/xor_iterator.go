// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"encoding/binary"
	"io"
	"math"
	mathbits "math/bits"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// decodeBatch is the number of samples decoded at a time. It is about half of a usual chunk,
// because a short range needs only some of its samples.
const decodeBatch = seriesutil.MaxTailSamples

// xorIterator is a faster iterator for the format of chunkenc.XORChunk. It decodes samples in
// batches, so that the decoder state stays in registers and Next and At are nearly free.
type xorIterator struct {
	times  [decodeBatch]int64
	values [decodeBatch]float64
	at, n  int // Index of the current sample in the batch, and size of the batch.

	in          []byte // Input that has not been loaded into bits yet.
	bits        uint64 // Bit buffer. The next bit is the most significant one.
	have        int    // Number of valid bits in the buffer.
	read, total int    // Number of samples decoded so far, and in the whole chunk.
	err         error

	t, step           int64
	value             uint64
	leading, trailing int // Zero bits on each side of the current XOR window.
}

// reset positions the iterator before the first sample of chunk.
func (f *xorIterator) reset(chunk []byte) {
	f.at, f.n, f.read, f.total, f.in = -1, 0, 0, int(binary.BigEndian.Uint16(chunk)), chunk[2:]
	f.bits, f.have, f.leading, f.trailing, f.err = 0, 0, 0, 0, nil
}

// resetTail decodes all of tail, and positions the iterator before its first sample.
func (f *xorIterator) resetTail(tail *seriesutil.XORTail) {
	const header = 2 // The first two samples of a chunk have another format.
	f.bits, f.have, f.in = fill(0, 0, tail.Data)
	f.bits, f.have = f.bits<<tail.SkippedBits, f.have-int(tail.SkippedBits)
	f.t, f.step, f.value, f.leading, f.trailing, f.err = 0, 0, 0, int(tail.Leading), int(tail.Trailing), nil
	f.at, f.n, f.read, f.total = -1, 0, header, header+1+int(tail.Changes)
	f.put()
	f.fillBatch()
	// The batch is relative to the first sample and to the interval before it.
	interval, value := tail.LastInterval-f.step, tail.LastValue^f.value
	t := tail.LastTime - f.t - int64(tail.Changes)*interval
	for i := range f.n {
		f.times[i], f.values[i] = f.times[i]+t, math.Float64frombits(math.Float64bits(f.values[i])^value)
		t += interval
	}
}

// readHeader decodes the byte-aligned start of the chunk: the first sample and the interval to the
// second. It returns false if the chunk is truncated.
func (f *xorIterator) readHeader() bool {
	t, n := binary.Varint(f.in)
	if n <= 0 || len(f.in) < n+8 {
		return false
	}
	f.t, f.value, f.in = t, binary.BigEndian.Uint64(f.in[n:]), f.in[n+8:]
	f.put()
	if f.total == 1 {
		return true
	}
	step, n := binary.Uvarint(f.in)
	if n <= 0 {
		return false
	}
	f.step, f.in = int64(step), f.in[n:]
	return true
}

func (f *xorIterator) put() {
	f.times[f.n], f.values[f.n] = f.t, math.Float64frombits(f.value)
	f.n++
	f.read++
}

// nextBatch decodes the next batch and moves to its first sample.
func (f *xorIterator) nextBatch() chunkenc.ValueType {
	f.at, f.n = 0, 0
	if f.err != nil || f.read == f.total {
		return chunkenc.ValNone
	}
	if f.read == 0 && !f.readHeader() {
		f.err = io.EOF
	}
	if f.fillBatch(); f.n == 0 {
		return chunkenc.ValNone
	}
	return chunkenc.ValFloat
}

func (f *xorIterator) fillBatch() {
	for f.err == nil && f.n < decodeBatch && f.read < f.total {
		mayRepeat := f.bits>>56 == 0
		if f.read > 1 && (mayRepeat && f.decodeRepeats() || f.decodeRegular()) {
			break
		}
		f.decodeOne()
	}
}

// decodeRepeats continues the batch for as long as neither the interval nor the value changes, as in
// most series. Each such sample is two zero bits. It reports whether the batch is complete.
func (f *xorIterator) decodeRepeats() bool {
	for {
		f.bits, f.have, f.in = fill(f.bits, f.have, f.in)
		missing := min(decodeBatch-f.n, f.total-f.read)
		n := min(mathbits.LeadingZeros64(f.bits)/2, f.have/2, missing)
		if n == 0 {
			return missing == 0
		}
		t, step, value := f.t, f.step, math.Float64frombits(f.value)
		for i, end := f.n, f.n+n; i < end; i++ {
			t += step
			f.times[i], f.values[i] = t, value
		}
		f.t, f.n, f.read = t, f.n+n, f.read+n
		f.bits, f.have = f.bits<<(2*n), f.have-2*n
	}
}

// decodeRegular continues the batch for as long as each sample fits into the bit buffer, which is
// the usual case. It reports whether the batch is complete. Its masks only save checks of the shift
// counts.
func (f *xorIterator) decodeRegular() bool {
	n, end := f.n, min(decodeBatch, f.n+f.total-f.read)
	t, step, value, in, at, bits, have := f.t, f.step, f.value, f.in, 0, f.bits, f.have
	size, trailing := 64-f.leading-f.trailing, f.trailing
	for ; uint(n) < decodeBatch && n < end && at+8 <= len(in); n++ {
		bits |= binary.BigEndian.Uint64(in[at:]) >> (have & 63)
		at, have = at+(63-have)>>3, have|56
		rest, used, change := bits<<1, 1, int64(0)
		if bits>>63 != 0 {
			if bits>>62 != 0b10 {
				break
			}
			if rest, used, change = bits<<16, 16, int64(bits>>48&(1<<14-1)); change > 1<<13 {
				change -= 1 << 14
			}
		}
		if rest>>63 == 0 {
			used++
		} else if rest>>62 == 0b10 {
			if used += 2 + size; used > 56 {
				break
			}
			value ^= rest << 2 >> ((64 - size) & 63) << (trailing & 63)
		} else {
			leading, width := int(rest>>57&31), int(rest>>51&63)
			if used += 13 + width; used > 56 || width == 0 || leading+width > 64 {
				break
			}
			size, trailing = width, 64-leading-width
			value ^= rest << 13 >> ((64 - size) & 63) << (trailing & 63)
		}
		bits, have, step = bits<<(used&63), have-used, step+change
		t += step
		f.times[n], f.values[n] = t, math.Float64frombits(value)
	}
	f.t, f.step, f.value, f.in, f.bits, f.have = t, step, value, in[at:], bits, have
	f.leading, f.trailing, f.read, f.n = 64-size-trailing, trailing, f.read+n-f.n, n
	return n == end
}

// decodeOne adds any sample other than the first to the batch, or sets f.err.
func (f *xorIterator) decodeOne() {
	t, step, value, in, bits, have := f.t, f.step, f.value, f.in, f.bits, f.have
	bits, have, in = fill(bits, have, in)
	if f.read > 1 { // readHeader has already read the interval of the second sample.
		if bits>>63 == 0 {
			bits <<= 1
			have--
		} else {
			var change int64
			change, bits, have, in = readDeltaOfDelta(bits, have, in)
			step += change
		}
	}
	t += step
	if bits>>63 == 0 {
		bits <<= 1
		have--
	} else {
		if bits>>62 == 0b10 {
			bits <<= 2
			have -= 2
		} else {
			f.setWindow(int(bits >> 51))
			bits <<= 13
			have -= 13
		}
		size := 64 - f.leading - f.trailing
		if size > have {
			bits, have, in = fill(bits, have, in)
		}
		if size <= 56 {
			value ^= bits >> (64 - size) << uint(f.trailing)
			bits <<= size
			have -= size
		} else {
			var x uint64
			x, bits, have, in = readLong(size, bits, have, in)
			value ^= x << uint(f.trailing)
		}
	}
	f.t, f.step, f.value, f.in, f.bits, f.have = t, step, value, in, bits, have
	if have < 0 {
		f.err = io.EOF
		return
	}
	f.put()
}

// setWindow sets the XOR window from the low 11 bits of x: 5 bits for the leading zeros and 6 for
// the width.
func (f *xorIterator) setWindow(x int) {
	f.leading = x >> 6 & 31
	size := x & 63
	if size == 0 {
		size = 64
	}
	f.trailing = 64 - f.leading - size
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

// readLong consumes n bits, where n is between 33 and 64, and returns them with the new buffer
// state.
func readLong(n int, bits uint64, have int, in []byte) (uint64, uint64, int, []byte) {
	high := bits >> (96 - n)
	bits, have, in = fill(bits<<(n-32), have-n+32, in)
	return high<<32 | bits>>32, bits << 32, have - 32, in
}

// readDeltaOfDelta consumes a non-zero change in the interval between samples, and returns it with
// the new buffer state.
func readDeltaOfDelta(bits uint64, have int, in []byte) (int64, uint64, int, []byte) {
	prefix, size := 4, 0
	switch {
	case bits>>62 == 0b10:
		prefix, size = 2, 14
	case bits>>61 == 0b110:
		prefix, size = 3, 17
	case bits>>60 == 0b1110:
		size = 20
	}
	bits <<= prefix
	have -= prefix
	if size == 0 {
		x, bits, have, in := readLong(64, bits, have, in)
		bits, have, in = fill(bits, have, in)
		return int64(x), bits, have, in
	}
	d := int64(bits >> (64 - size))
	if d > 1<<(size-1) {
		d -= 1 << size
	}
	return d, bits << size, have - size, in
}

// Next implements chunkenc.Iterator.
func (f *xorIterator) Next() chunkenc.ValueType {
	if f.at+1 < f.n {
		f.at++
		return chunkenc.ValFloat
	}
	return f.nextBatch()
}

// Seek implements chunkenc.Iterator.
func (f *xorIterator) Seek(t int64) chunkenc.ValueType {
	if f.at < 0 && f.Next() == chunkenc.ValNone {
		return chunkenc.ValNone
	}
	for f.n > 0 && f.times[f.n-1] < t {
		f.nextBatch()
	}
	if f.n == 0 {
		return chunkenc.ValNone
	}
	for f.times[f.at] < t {
		f.at++
	}
	return chunkenc.ValFloat
}

// At implements chunkenc.Iterator.
func (f *xorIterator) At() (int64, float64) { return f.times[f.at], f.values[f.at] }

// AtT implements chunkenc.Iterator.
func (f *xorIterator) AtT() int64 { return f.times[f.at] }

// AtST implements chunkenc.Iterator.
func (*xorIterator) AtST() int64 { return 0 }

// AtHistogram implements chunkenc.Iterator.
func (*xorIterator) AtHistogram(*histogram.Histogram) (int64, *histogram.Histogram) {
	panic("cannot call AtHistogram on a float chunk")
}

// AtFloatHistogram implements chunkenc.Iterator.
func (*xorIterator) AtFloatHistogram(*histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	panic("cannot call AtFloatHistogram on a float chunk")
}

// Err implements chunkenc.Iterator.
func (f *xorIterator) Err() error { return f.err }

// seekLast moves to the last sample at or before maxt, and makes it the iterator's final sample.
func (f *xorIterator) seekLast(maxt int64) chunkenc.ValueType {
	t, v, found := int64(0), 0.0, false
	for vt := f.Next(); vt != chunkenc.ValNone; vt = f.nextBatch() {
		n := f.n
		for n > 0 && f.times[n-1] > maxt {
			n--
		}
		if n > 0 {
			t, v, found = f.times[n-1], f.values[n-1], true
		}
		if n < f.n {
			break
		}
	}
	f.read = f.total
	f.at, f.n = 0, 0
	if !found || f.err != nil {
		return chunkenc.ValNone
	}
	f.times[0], f.values[0], f.n = t, v, 1
	return chunkenc.ValFloat
}

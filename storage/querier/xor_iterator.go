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

	data        []byte // At the end of a chunk, this is the start of padded.
	position    uint   // Of the next bit in data.
	end         uint   // The last position from which a sample may be decoded.
	isPadded    bool
	padded      [2*maxSampleBytes + 1]byte
	read, total int // Number of samples decoded so far, and in the whole chunk.
	err         error

	t, step int64
	value   uint64
	// The current XOR window: its bits, the zero bits before it, and its width.
	mask          uint64
	leading, size uint
}

// maxSampleBytes is more than the decoder loads for one sample.
const maxSampleBytes = 24

// reset positions the iterator before the first sample of chunk.
func (f *xorIterator) reset(chunk []byte) {
	f.at, f.n, f.read, f.total, f.data = -1, 0, 0, int(binary.BigEndian.Uint16(chunk)), chunk[2:]
	f.isPadded, f.err = false, nil
	f.setWindow(0, 64)
}

// resetTail decodes all of tail, and positions the iterator before its first sample.
func (f *xorIterator) resetTail(tail *seriesutil.XORTail) {
	const header = 2 // The first two samples of a chunk have another format.
	f.data, f.position, f.isPadded, f.err = tail.Data, uint(tail.SkippedBits), false, nil
	f.t, f.step, f.value = 0, 0, 0
	f.setWindow(uint(tail.Leading), uint(64-tail.Leading-tail.Trailing))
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
	t, n := binary.Varint(f.data)
	if n <= 0 || len(f.data) < n+8 {
		return false
	}
	f.t, f.value = t, binary.BigEndian.Uint64(f.data[n:])
	f.put()
	step, size := binary.Uvarint(f.data[n+8:])
	// The second sample lacks the bit for its interval, so decode skips the header's last bit instead.
	f.step, f.position = int64(step), uint(8*(n+8+max(size, 0))-1)
	return size > 0 || f.total == 1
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
	f.fillBatch()
	if f.n == 0 {
		return chunkenc.ValNone
	}
	return chunkenc.ValFloat
}

func (f *xorIterator) fillBatch() {
	for f.err == nil && f.n < decodeBatch && f.read < f.total {
		if !f.isPadded {
			f.findEnd()
		}
		missing := min(decodeBatch-f.n, f.total-f.read)
		zeros := mathbits.LeadingZeros64(bitsAt(f.data, f.position) | 1<<7)
		if zeros >= 8 && f.read > 1 {
			f.repeat(min(zeros/2, missing))
		} else {
			f.decode(f.n + missing)
		}
		if f.isPadded && f.position > f.end {
			f.n, f.err = 0, io.EOF
		}
	}
}

// findEnd sets f.end. It appends zeros to the last bytes of a chunk, so that all loads are whole words.
func (f *xorIterator) findEnd() {
	rest := f.data[f.position/8:]
	if len(rest) > maxSampleBytes {
		f.end = 8 * uint(len(f.data)-maxSampleBytes)
		return
	}
	clear(f.padded[:])
	copy(f.padded[:], rest)
	f.data, f.position, f.end, f.isPadded = f.padded[:], f.position%8, 8*uint(len(rest)), true
}

// bitsAt returns at least 57 bits from a position on, followed by zeros.
func bitsAt(data []byte, position uint) uint64 {
	return binary.BigEndian.Uint64(data[position/8:position/8+8]) << (position % 8)
}

// wordAt returns 64 bits from a position on.
func wordAt(data []byte, position uint) uint64 {
	return bitsAt(data, position) | uint64(data[position/8+8])<<(position%8)>>8
}

// repeat adds n samples that change neither the interval nor the value, as in most series. Each is
// two zero bits.
func (f *xorIterator) repeat(n int) {
	t, step, value := f.t, f.step, math.Float64frombits(f.value)
	for i, end := f.n, f.n+n; i < end; i++ {
		t += step
		f.times[i], f.values[i] = t, value
	}
	f.t, f.n, f.read, f.position = t, f.n+n, f.read+n, f.position+2*uint(n)
}

// decode continues the batch up to the size end, the position f.end, or a long run of repeats. The
// next position depends on the input only through branches, so the CPU can decode ahead.
func (f *xorIterator) decode(end int) {
	n, data, position, t, value := uint(f.n), f.data, f.position, f.t, f.value
	for ; n < decodeBatch && int(n) < end && position <= f.end; n++ {
		bits := bitsAt(data, position)
		if bits>>63 != 0 {
			position += f.changeInterval(bits, position, n)
			bits = bitsAt(data, position)
		} else if bits>>40 == 0 && int(n) > f.n {
			break
		}
		switch {
		case bits>>62&1 == 0:
			position += 2
		case bits>>61&1 == 0 && f.size <= 57-3:
			value ^= mathbits.RotateLeft64(bits, 3-int(f.leading)) & f.mask
			position += 3 + f.size
		default:
			position += 3
			if bits>>61&1 != 0 {
				f.setWindow(uint(bits>>56&31), uint((bits>>50-1)&63+1)) // 64 is encoded as 0.
				position += 11
			}
			value ^= wordAt(data, position) >> (f.leading & 63) & f.mask
			position += f.size
		}
		t += f.step
		f.times[n], f.values[n] = t, math.Float64frombits(value)
	}
	f.t, f.value, f.position, f.read, f.n = t, value, position, f.read+int(n)-f.n, int(n)
}

func (f *xorIterator) setWindow(leading, size uint) {
	f.leading, f.size, f.mask = leading, size, math.MaxUint64<<(-size&63)>>(leading&63)
}

// changeInterval decodes the non-zero change in the interval before the sample with the index n. It
// returns the number of bits after the first one.
func (f *xorIterator) changeInterval(bits uint64, position, n uint) uint {
	prefix, size := uint(4), uint(20)
	switch {
	case n == 1 && f.read == 1: // See readHeader.
		return 0
	case bits>>62 == 0b10:
		prefix, size = 2, 14
	case bits>>61 == 0b110:
		prefix, size = 3, 17
	case bits>>60 == 0b1111:
		f.step += int64(wordAt(f.data, position+prefix))
		return prefix + 64 - 1
	}
	change := int64(bits << prefix >> (64 - size))
	if change > 1<<(size-1) {
		change -= 1 << size
	}
	f.step += change
	return prefix + size - 1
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

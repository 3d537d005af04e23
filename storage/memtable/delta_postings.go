// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"encoding/binary"

	"github.com/prometheus/prometheus/storage"
)

// segmentSize is the size in bytes of a segment of a postings list. Each segment can be decoded
// independently, which allows binary search.
const segmentSize = 64

// nearSegments is the number of segments that Seek searches first, because most seeks are short.
const nearSegments = 2

// appendRef appends ref to a delta-encoded postings list whose last element is last. Each segment
// starts with an absolute ref (4 bytes, little endian), followed by uvarint deltas. A zero delta
// marks padding up to the end of the segment.
func appendRef(list []byte, last, ref uint32) []byte {
	if at := len(list) % segmentSize; at > 0 {
		var b [binary.MaxVarintLen32]byte
		if n := binary.PutUvarint(b[:], uint64(ref-last)); at+n <= segmentSize {
			return append(list, b[:n]...)
		}
		list = append(list, make([]byte, segmentSize-at)...)
	}
	return binary.LittleEndian.AppendUint32(list, ref)
}

// deltaPostings implements index.Postings for a list encoded by appendRef.
type deltaPostings struct {
	list []byte
	at   int // Offset of the next byte to decode.
	ref  uint32
}

func (r *deltaPostings) At() storage.SeriesRef { return storage.SeriesRef(r.ref) }

func (*deltaPostings) Err() error { return nil }

func (r *deltaPostings) Next() bool {
	if r.at%segmentSize != 0 && r.at < len(r.list) {
		d := uint64(r.list[r.at])
		n := 1
		if d >= 0x80 {
			d, n = binary.Uvarint(r.list[r.at:])
		}
		if d > 0 {
			r.at, r.ref = r.at+n, r.ref+uint32(d)
			return true
		}
		r.at += segmentSize - r.at%segmentSize
	}
	if r.at >= len(r.list) {
		r.ref = 0
		return false
	}
	r.ref = binary.LittleEndian.Uint32(r.list[r.at:])
	r.at += 4
	return true
}

func (r *deltaPostings) Seek(to storage.SeriesRef) bool {
	if r.At() >= to {
		return true
	}
	// Skip to the last segment whose first ref is not greater than the target.
	next := (r.at + segmentSize - 1) / segmentSize
	first := func(segment int) storage.SeriesRef {
		return storage.SeriesRef(binary.LittleEndian.Uint32(r.list[segment*segmentSize:]))
	}
	if end := (len(r.list) + segmentSize - 1) / segmentSize; next < end && first(next) <= to {
		low, high := next, end // Invariant: first(low) <= to, and first(i) > to for all i >= high.
		if near := low + nearSegments; near < high && first(near) > to {
			high = near
		}
		for high-low > 1 {
			if middle := (low + high) / 2; first(middle) <= to {
				low = middle
			} else {
				high = middle
			}
		}
		r.at = low * segmentSize
	}
	for r.Next() {
		if r.At() >= to {
			return true
		}
		r.skipBelow(to)
	}
	return false
}

// skipBelow skips one-byte deltas of the current segment for as long as the refs stay below to. It
// adds eight at a time, because selectors seek through the dense lists of labels such as job.
func (r *deltaPostings) skipBelow(to storage.SeriesRef) {
	const continuationBits, evenBytes, lanes = 0x8080808080808080, 0x00ff00ff00ff00ff, 0x0001000100010001
	at, ref := r.at, r.At()
	end := min(len(r.list), (at+segmentSize-1)&^(segmentSize-1))
	for ; at+8 <= end; at += 8 {
		deltas := binary.LittleEndian.Uint64(r.list[at:])
		pairs := deltas&evenBytes + deltas>>8&evenBytes
		sum := storage.SeriesRef(pairs * lanes >> 48)
		if deltas&continuationBits != 0 || ref+sum >= to {
			break
		}
		ref += sum
	}
	for ; at < end && r.list[at] < 0x80 && ref+storage.SeriesRef(r.list[at]) < to; at++ {
		ref += storage.SeriesRef(r.list[at])
	}
	r.at, r.ref = at, uint32(ref)
}

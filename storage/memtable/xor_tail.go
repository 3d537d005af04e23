// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Rules read only the last few samples of a series, but an XOR chunk can only be decoded from its
// start. So a run keeps a few bookmarks in its open chunk. They need neither a timestamp nor a value,
// because those follow from the newest sample and the changes in between.

const (
	samplesPerBookmark = 16
	bookmarksPerRun    = seriesutil.MaxTailSamples / samplesPerBookmark
	minute             = 60_000
)

// bookmark is the state of the decoder after a sample, or 0 if there is none. From the high bits, it
// has the position in bits (14), the zeros before and after the XOR window (5 and 6), and the minutes
// from the start of the partition to the sample, rounded up (7).
type bookmark uint32

// addBookmark replaces the oldest bookmark with one for the newest sample.
func (r *run) addBookmark() {
	position, minutes := 8*len(r.bytes)-int(r.free), (r.maxt-partitionOf(r.maxt)+minute-1)/minute
	var b bookmark
	if position < 1<<14 && minutes < 1<<7 {
		b = bookmark(position)<<18 | bookmark(r.leading&31)<<13 | bookmark(r.trailing&63)<<7 | bookmark(minutes)
	}
	r.bookmarks[r.n/samplesPerBookmark%bookmarksPerRun] = b
}

// tail returns the end of the open chunk, from a sample at or before t on. Its data is not a copy.
// ok is false if no bookmark is that old.
func (r *run) tail(t int64) (_ seriesutil.XORTail, ok bool) {
	if !r.knowsValue() {
		return seriesutil.XORTail{}, false
	}
	newest, start := int(r.n/samplesPerBookmark), partitionOf(r.maxt)
	for i := newest; i > max(0, newest-bookmarksPerRun); i-- {
		b := r.bookmarks[i%bookmarksPerRun]
		if b != 0 && start+int64(b&127)*minute <= t {
			return seriesutil.XORTail{
				Data: r.bytes[b>>21:], SkippedBits: uint8(b >> 18 & 7), Leading: uint8(b >> 13 & 31), Trailing: uint8(b >> 7 & 63),
				Changes: r.n - uint8(i*samplesPerBookmark), LastTime: r.maxt, LastInterval: r.step, LastValue: r.value,
			}, true
		}
	}
	return seriesutil.XORTail{}, false
}

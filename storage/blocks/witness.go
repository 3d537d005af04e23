// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// This file has the shortcuts for label and series calls. They report no errors, because the caller
// falls back to TSDB's reader if they find nothing.

// postingsEntry reads an entry of the postings offset table.
func (r *varints) postingsEntry() (name, value []byte, offset uint64) {
	r.uvarint() // The number of strings, which is always 2.
	return r.bytes(), r.bytes(), r.uvarint()
}

func (r *varints) bytes() []byte {
	size := r.uvarint()
	if r.failed() || size > uint64(len(r.b)-r.at) {
		r.at = len(r.b) + 1
		return nil
	}
	r.at += int(size)
	return r.b[r.at-int(size) : r.at]
}

// loadLabelStarts returns the position of each label's first entry in the postings offset table.
// TSDB has verified the table's checksum when it opened the block.
func (e *seriesTable) loadLabelStarts() map[string]int {
	if starts := e.labelStarts.Load(); starts != nil {
		return *starts
	}
	toc, err := index.NewTOCFromByteSlice(e.data)
	if err != nil {
		return nil
	}
	table := encoding.NewDecbufAt(e.data, int(toc.PostingsTable), nil)
	r := varints{b: e.data, at: int(toc.PostingsTable) + 8} // After the size and the count.
	starts, previous := map[string]int{}, ""
	for n := table.Be32int(); n > 0 && !r.failed(); n-- {
		start := r.at
		name, _, _ := r.postingsEntry()
		if string(name) != previous {
			previous = string(name)
			starts[previous] = start
		}
	}
	e.labelStarts.Store(&starts)
	return starts
}

// Witnesses returns a function that returns the first series with the given value of a label, or 0
// if it finds none. The values must be passed in ascending order, so that one pass over the table
// finds them all. TSDB's reader searches the table again for each value.
func (x *indexReader) Witnesses(name string) func(value string) storage.SeriesRef {
	start, more := x.loadLabelStarts()[name]
	r := varints{b: x.data, at: start}
	return func(value string) storage.SeriesRef {
		for more {
			entryName, entryValue, offset := r.postingsEntry()
			more = string(entryName) == name && !r.failed()
			if more && string(entryValue) == value {
				// The list's checksum would mean reading all of it. A corrupt ref is unlikely to pass
				// the checksum of a series entry.
				list := encoding.NewDecbufAt(x.data, int(offset), nil)
				list.Be32() // The number of series.
				return storage.SeriesRef(list.Be32())
			}
		}
		return 0
	}
}

// SurelyHasSample reports whether a chunk of a series starts or ends in the closed range.
func (x *indexReader) SurelyHasSample(ref storage.SeriesRef, mint, maxt int64) bool {
	entry := encoding.NewDecbufUvarintAt(x.data, int(ref)*entrySize, durable.Castagnoli)
	if entry.Err() != nil {
		return false
	}
	r := varints{b: entry.Get()}
	for n := 2 * r.uvarint(); n > 0 && !r.failed(); n-- { // The labels.
		r.uvarint()
	}
	numChunks := r.uvarint()
	for start := r.varint(); numChunks > 0 && start <= maxt && !r.failed(); numChunks-- {
		end := start + int64(r.uvarint())
		if mint <= start || mint <= end && end <= maxt {
			return true
		}
		r.uvarint() // The chunk's ref.
		start = end + int64(r.uvarint())
	}
	return false
}

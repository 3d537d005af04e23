// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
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

// labelStart locates the entries of one label in the postings offset table.
type labelStart struct{ at, numValues int }

// loadLabelStarts returns the position of each label's first entry in the postings offset table.
// TSDB has verified the table's checksum when it opened the block.
func (e *seriesTable) loadLabelStarts() map[string]*labelStart {
	if starts := e.labelStarts.Load(); starts != nil {
		return *starts
	}
	toc, err := index.NewTOCFromByteSlice(e.data)
	if err != nil {
		return nil
	}
	table := encoding.NewDecbufAt(e.data, int(toc.PostingsTable), nil)
	r := varints{b: e.data, at: int(toc.PostingsTable) + 8} // After the size and the count.
	starts, previous := map[string]*labelStart{}, ""
	current := &labelStart{} // The first entry is that of all series, and has no name.
	for n := table.Be32int(); n > 0 && !r.failed(); n-- {
		start := r.at
		name, _, _ := r.postingsEntry()
		if string(name) != previous {
			previous, current = string(name), &labelStart{at: start}
			starts[previous] = current
		}
		current.numValues++
	}
	e.labelStarts.Store(&starts)
	return starts
}

// SortedLabelValues implements tsdb.IndexReader. It decodes the table faster than TSDB's reader, but
// only if the labels have been located already, because that reads the whole table.
func (x *indexReader) SortedLabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, error) {
	starts := x.labelStarts.Load()
	if starts == nil || (*starts)[name] == nil || len(ms) > 0 || hints == nil || hints.Limit <= 0 {
		return x.IndexReader.SortedLabelValues(ctx, name, hints, ms...)
	}
	start := (*starts)[name]
	r := varints{b: x.data, at: start.at}
	r.uvarint()
	r.bytes()
	prefix := r.at - start.at // All entries of a label are equal up to the value.
	values := make([]string, min(start.numValues, hints.Limit))
	for i := range values {
		value := r.bytes()
		if r.failed() {
			return x.IndexReader.SortedLabelValues(ctx, name, hints)
		}
		values[i] = unsafe.String(unsafe.SliceData(value), len(value))
		for r.at < len(r.b) && r.b[r.at] >= 0x80 { // Skip the offset.
			r.at++
		}
		r.at += 1 + prefix
	}
	return values, nil
}

// Witnesses returns a function that returns the first series with the given value of a label, or 0
// if it finds none. The values must be passed in ascending order, so that one pass over the table
// finds them all. TSDB's reader searches the table again for each value.
func (x *indexReader) Witnesses(name string) func(value string) storage.SeriesRef {
	find := x.firstPostings(name)
	return func(value string) storage.SeriesRef {
		ref, _ := find(value)
		return ref
	}
}

// firstPostings is like Witnesses. Its function also returns the number of series with the value.
func (x *indexReader) firstPostings(name string) func(value string) (storage.SeriesRef, int) {
	start, more := x.loadLabelStarts()[name]
	r := varints{b: x.data}
	if more {
		r.at = start.at
	}
	return func(value string) (storage.SeriesRef, int) {
		for more {
			entryName, entryValue, offset := r.postingsEntry()
			more = string(entryName) == name && !r.failed()
			if more && string(entryValue) == value {
				// A corrupt ref can be that of another series. A wrong checksum yields zeros.
				list := encoding.NewDecbufAt(&x.data, int(offset), durable.Castagnoli)
				numSeries := list.Be32int()
				return storage.SeriesRef(list.Be32()), numSeries
			}
		}
		return 0, 0
	}
}

// chunkMetas returns the part of a series entry that follows its labels. It is empty if the entry
// is corrupt.
func (x *indexReader) chunkMetas(ref storage.SeriesRef) varints {
	entry := encoding.NewDecbufUvarintAt(&x.data, int(ref)*entrySize, durable.Castagnoli)
	r := varints{b: entry.Get()}
	for n := 2 * r.uvarint(); n > 0 && !r.failed(); n-- {
		r.uvarint()
	}
	return r
}

// SurelyHasSample reports whether a chunk of a series starts or ends in the closed range.
func (x *indexReader) SurelyHasSample(ref storage.SeriesRef, mint, maxt int64) bool {
	r := x.chunkMetas(ref)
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

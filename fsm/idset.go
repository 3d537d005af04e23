// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

// This file implements sets of series IDs as runs of consecutive IDs. The series of a scrape
// target are mostly created together, so they form few runs.

import (
	"cmp"
	"encoding/binary"
	"errors"
	"iter"
	"slices"
)

// idSet is a set of IDs. Its runs are in ascending order and do not touch. The zero value is empty.
type idSet []run

// run is the half-open range [from, end).
type run struct{ from, end uint64 }

// idSetBuilder collects IDs in any order. It is fastest if they ascend. The zero value is empty.
type idSetBuilder struct{ runs []run }

// Add adds id.
func (b *idSetBuilder) Add(id uint64) {
	if n := len(b.runs); n > 0 && b.runs[n-1].end == id {
		b.runs[n-1].end++
		return
	}
	b.runs = append(b.runs, run{id, id + 1})
}

// Set returns the collected IDs. The idSetBuilder must not be used afterwards.
func (b *idSetBuilder) Set() idSet {
	slices.SortFunc(b.runs, func(x, y run) int { return cmp.Compare(x.from, y.from) })
	out := b.runs[:0]
	for _, r := range b.runs {
		if n := len(out); n > 0 && r.from <= out[n-1].end {
			out[n-1].end = max(out[n-1].end, r.end)
		} else {
			out = append(out, r)
		}
	}
	return out
}

// Has reports whether s contains id.
func (s idSet) Has(id uint64) bool {
	i, _ := slices.BinarySearchFunc(s, id+1, func(r run, end uint64) int { return cmp.Compare(r.end, end) })
	return i < len(s) && s[i].from <= id
}

// All yields the IDs in ascending order.
func (s idSet) All() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for _, r := range s {
			for id := r.from; id < r.end; id++ {
				if !yield(id) {
					return
				}
			}
		}
	}
}

// Without returns the IDs of s that are not in other. It does not allocate if there are none, or if
// other is empty.
func (s idSet) Without(other idSet) (out idSet) {
	if len(other) == 0 {
		return s
	}
	for _, r := range s {
		for len(other) > 0 && other[0].from < r.end {
			o := other[0]
			if o.from > r.from {
				out = append(out, run{r.from, o.from})
			}
			if r.from = max(r.from, o.end); o.end > r.end {
				break // o may also cover the next run.
			}
			other = other[1:]
		}
		if r.from < r.end {
			out = append(out, r)
		}
	}
	return out
}

// With returns the union of s and other. It does not allocate if s contains other.
func (s idSet) With(other idSet) idSet {
	added := other.Without(s)
	if len(added) == 0 {
		return s
	}
	return (&idSetBuilder{slices.Concat(s, added)}).Set()
}

// Append appends the encoding of s to b: for each run, its distance from the end of the previous
// one and its length, as varints.
func (s idSet) Append(b []byte) []byte {
	end := uint64(0)
	for _, r := range s {
		b = binary.AppendUvarint(binary.AppendUvarint(b, r.from-end), r.end-r.from)
		end = r.end
	}
	return b
}

// decodeIDSet is the inverse of Append.
func decodeIDSet(b []byte) (idSet, error) {
	s, end := make(idSet, 0, len(b)/2), uint64(0)
	for len(b) > 0 {
		gap, n := binary.Uvarint(b)
		length, m := binary.Uvarint(b[max(n, 0):])
		if n <= 0 || m <= 0 {
			return nil, errors.New("invalid set of series IDs")
		}
		s = append(s, run{end + gap, end + gap + length})
		b, end = b[n+m:], end+gap+length
	}
	return s, nil
}

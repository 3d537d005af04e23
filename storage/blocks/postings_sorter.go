// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"cmp"
	"container/heap"
	"context"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// defaultRunPostings is the number of postings that a postingsSorter buffers, at 8 bytes each.
	defaultRunPostings = 1 << 17
	// labelNameCost is the memory that a buffered label name needs, in postings.
	labelNameCost = 8
	// groupHeaderSize is the size of the label pair and the count that precede the refs of a group.
	groupHeaderSize = 12
	// refSize is the size of a series ref in a postings list.
	refSize = 4
)

// labelPair identifies a label name and value. Pairs sort like the strings that they stand for. The
// zero value is the key of the list of all series, which comes first in an index.
type labelPair uint64

func newLabelPair(nameSymbol, valueSymbol uint32) labelPair {
	return labelPair(nameSymbol+1)<<32 | labelPair(valueSymbol)
}

func (p labelPair) symbols() (name, value uint32) { return uint32(p>>32) - 1, uint32(p) }

// postingsSorter groups series refs by label pair with an external merge sort.
//
// It writes sorted runs to a temporary file. A run is a sequence of groups, each with a labelPair,
// a count and the refs, all big endian. Refs arrive in ascending order, so the postings list of a
// pair is the concatenation of its groups in all runs.
type postingsSorter struct {
	out         *fileWriter
	runPostings int
	runEnds     []uint64
	// buffer is keyed by the high half of a labelPair. Each element holds the low half and a ref.
	buffer   map[uint32]*[]uint64
	buffered int
}

func (s *postingsSorter) add(p labelPair, ref uint32) {
	postings := s.buffer[uint32(p>>32)]
	if postings == nil {
		postings = new([]uint64)
		s.buffer[uint32(p>>32)] = postings
		s.buffered += labelNameCost
	}
	*postings = append(*postings, uint64(p)<<32|uint64(ref))
	if s.buffered++; s.buffered >= s.runPostings {
		s.writeRun()
	}
}

// writeRun moves the buffered postings, if any, to a new run.
func (s *postingsSorter) writeRun() {
	if s.buffered == 0 {
		return
	}
	var group []byte
	for _, name := range slices.Sorted(maps.Keys(s.buffer)) {
		postings := *s.buffer[name]
		slices.Sort(postings)
		for len(postings) > 0 {
			value, n := postings[0]>>32, 1
			for n < len(postings) && postings[n]>>32 == value {
				n++
			}
			group = binary.BigEndian.AppendUint64(group[:0], uint64(name)<<32|value)
			group = binary.BigEndian.AppendUint32(group, uint32(n))
			for _, p := range postings[:n] {
				group = binary.BigEndian.AppendUint32(group, uint32(p))
			}
			s.out.write(group)
			postings = postings[n:]
		}
	}
	clear(s.buffer)
	s.buffered, s.runEnds = 0, append(s.runEnds, s.out.pos)
}

// merge calls yield for each label pair in order, with the pieces of its postings list and their
// total size in bytes. file is the content of the temporary file.
func (s *postingsSorter) merge(ctx context.Context, file []byte, yield func(p labelPair, pieces [][]byte, size int)) error {
	runs, start := make(runHeap, len(s.runEnds)), uint64(0)
	for i, end := range s.runEnds {
		runs[i] = run{labelPair(binary.BigEndian.Uint64(file[start:])), i, file[start:end]}
		start = end
	}
	heap.Init(&runs)
	var pieces [][]byte
	for len(runs) > 0 && progress.Advance(ctx) == nil {
		pair, size := runs[0].pair, 0
		for pieces = pieces[:0]; len(runs) > 0 && runs[0].pair == pair; {
			r := &runs[0]
			end := groupHeaderSize + refSize*int(binary.BigEndian.Uint32(r.rest[groupHeaderSize-4:]))
			pieces, size = append(pieces, r.rest[groupHeaderSize:end]), size+end-groupHeaderSize
			if r.rest = r.rest[end:]; len(r.rest) == 0 {
				heap.Pop(&runs)
				continue
			}
			r.pair = labelPair(binary.BigEndian.Uint64(r.rest))
			heap.Fix(&runs, 0)
		}
		yield(pair, pieces, size)
	}
	return ctx.Err()
}

// run is the unread part of a sorted run.
type run struct {
	pair   labelPair // Of the first group in rest.
	number int
	rest   []byte
}

// runHeap implements heap.Interface.
type runHeap []run

func (h runHeap) Len() int      { return len(h) }
func (h runHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h runHeap) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(h[i].pair, h[j].pair), h[i].number-h[j].number) < 0
}
func (h *runHeap) Push(x any) { *h = append(*h, x.(run)) }
func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

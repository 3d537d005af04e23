// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"bytes"
	"container/heap"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
)

// symbolOverhead is the memory that a buffered symbol needs besides its text: a slot in the map, and
// one in the slice that sorts it.
const symbolOverhead = 64

// symbolSorter sorts and deduplicates the label names and values of a new block with an external
// merge sort. A time range can have far more of them than fit in memory, because the series limit
// only counts the series that exist at the same time.
//
// Once its buffer is full, it writes a sorted run to a temporary file. A run is a sequence of
// symbols, each preceded by its length as a uvarint. close must always be called.
type symbolSorter struct {
	fileName string
	runBytes int64 // The size of a full buffer.

	buffer   map[string]struct{}
	buffered int64
	out      *fileWriter // Nil until the first run is written.
	runEnds  []uint64
}

func newSymbolSorter(fileName string, runBytes int64) *symbolSorter {
	return &symbolSorter{fileName: fileName, runBytes: runBytes, buffer: map[string]struct{}{}}
}

func (s *symbolSorter) add(symbol string) error {
	if _, ok := s.buffer[symbol]; ok {
		return nil
	}
	// Without the copy, the symbol would keep its whole label set in memory.
	s.buffer[strings.Clone(symbol)] = struct{}{}
	s.buffered += int64(len(symbol)) + symbolOverhead
	if s.buffered < s.runBytes {
		return nil
	}
	return s.writeRun()
}

// writeRun moves the buffered symbols, if any, to a new run.
func (s *symbolSorter) writeRun() (err error) {
	if len(s.buffer) == 0 {
		return nil
	}
	if s.out == nil {
		if s.out, err = createFile(s.fileName); err != nil {
			return err
		}
	}
	for _, symbol := range slices.Sorted(maps.Keys(s.buffer)) {
		s.out.writeUvarint(len(symbol))
		s.out.write([]byte(symbol))
	}
	clear(s.buffer)
	s.buffered, s.runEnds = 0, append(s.runEnds, s.out.pos)
	return s.out.err
}

// each calls yield once for each distinct symbol, in ascending order.
func (s *symbolSorter) each(ctx context.Context, yield func(symbol string) error) error {
	if s.out != nil {
		return s.merge(ctx, yield)
	}
	for _, symbol := range slices.Sorted(maps.Keys(s.buffer)) {
		if err := yield(symbol); err != nil {
			return err
		}
	}
	return nil
}

func (s *symbolSorter) merge(ctx context.Context, yield func(symbol string) error) error {
	if err := s.writeRun(); err != nil {
		return err
	}
	file, err := s.out.mmap()
	if err != nil {
		return err
	}
	defer file.Close()
	runs, start := make(symbolRunHeap, len(s.runEnds)), uint64(0)
	for i, end := range s.runEnds {
		runs[i] = symbolRunOf(file.Bytes()[start:end])
		start = end
	}
	heap.Init(&runs)
	for len(runs) > 0 && ctx.Err() == nil {
		symbol := runs[0].first
		if err := yield(string(symbol)); err != nil {
			return err
		}
		for len(runs) > 0 && bytes.Equal(runs[0].first, symbol) {
			runs.advance()
		}
	}
	return ctx.Err()
}

// close removes the temporary file.
func (s *symbolSorter) close() error {
	if s.out == nil {
		return nil
	}
	return s.out.file.Discard()
}

// symbolRun is the unread part of a sorted run.
type symbolRun struct{ first, rest []byte }

func symbolRunOf(b []byte) symbolRun {
	length, start := binary.Uvarint(b)
	end := start + int(length)
	return symbolRun{first: b[start:end], rest: b[end:]}
}

// symbolRunHeap implements heap.Interface.
type symbolRunHeap []symbolRun

// advance drops the least symbol of one run.
func (h *symbolRunHeap) advance() {
	rest := (*h)[0].rest
	if len(rest) == 0 {
		heap.Pop(h)
		return
	}
	(*h)[0] = symbolRunOf(rest)
	heap.Fix(h, 0)
}

func (h *symbolRunHeap) Len() int           { return len(*h) }
func (h *symbolRunHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *symbolRunHeap) Less(i, j int) bool { return bytes.Compare((*h)[i].first, (*h)[j].first) < 0 }
func (h *symbolRunHeap) Push(x any)         { *h = append(*h, x.(symbolRun)) }
func (h *symbolRunHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

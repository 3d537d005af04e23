// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/internal/util/progress"
)

// TSDB copies the whole symbol table of a block into its successor, so the label values of deleted
// series would stay in the index for as long as any of its samples. This file finds the symbols that
// are still in use.

// symbolSet is a bit set of the numbers of a block's symbols. A nil set contains every symbol.
type symbolSet []uint64

func (s symbolSet) add(n uint64) { s[n/64] |= 1 << (n % 64) }

func (s symbolSet) has(n int) bool { return s == nil || s[n/64]&(1<<(n%64)) != 0 }

// VerifySymbols checks the symbol table and the postings table again. Unlike the other parts of an
// index, they are otherwise only checked when the block is opened, and a node can run for months.
func (b *Block) VerifySymbols() error {
	table := &b.series
	err := table.open()
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	var toc *index.TOC
	if err == nil {
		toc, err = index.NewTOCFromByteSlice(table.data)
	}
	if err == nil {
		symbols := encoding.NewDecbufAt(table.data, int(toc.Symbols), durable.Castagnoli)
		postings := encoding.NewDecbufAt(table.data, int(toc.PostingsTable), durable.Castagnoli)
		err = cmp.Or(symbols.Err(), postings.Err())
	}
	return durable.MarkCorruption(b.readError(err))
}

// usedSymbols returns the symbols of the series that have a chunk outside the tombstones in dead,
// which may be nil. The result is nil for an index of format version 1.
func (b *Block) usedSymbols(ctx context.Context, dead *Tombstones) (symbolSet, error) {
	if err := b.VerifySymbols(); err != nil {
		return nil, err
	}
	ir, err := b.Block.Index()
	if err != nil {
		return nil, err
	}
	defer ir.Close()
	table := &b.series
	if err := table.open(); errors.Is(err, errors.ErrUnsupported) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("index of block %s: %w", b.Dir(), err)
	}
	name, value := index.AllPostingsKey()
	all, err := ir.Postings(ctx, name, value)
	if err != nil {
		return nil, err
	}
	used := make(symbolSet, table.numSymbols/64+1)
	var series seriesSymbols
	for all.Next() {
		if err := progress.Advance(ctx); err != nil {
			return nil, err
		}
		var deleted tombstones.Intervals
		if dead != nil {
			deleted, _ = dead.Get(all.At()) // Never fails.
		}
		if err := series.read(table, int(all.At())*entrySize, deleted); err != nil {
			return nil, fmt.Errorf("series %d of block %s: %w", all.At(), b.Dir(), durable.MarkCorruption(err))
		}
		for _, n := range series.numbers {
			used.add(n)
		}
	}
	return used, all.Err()
}

// seriesSymbols holds the symbols of one series, and the buffers for reading them.
type seriesSymbols struct {
	numbers []uint64
	metas   []chunks.Meta
}

// read decodes the series entry at offset. It leaves no symbols if all chunks are deleted.
func (s *seriesSymbols) read(table *seriesTable, offset int, deleted tombstones.Intervals) error {
	d := encoding.NewDecbufUvarintAt(&table.data, offset, durable.Castagnoli)
	if d.Err() != nil {
		return d.Err()
	}
	r := varints{b: d.Get()}
	s.numbers = s.numbers[:0]
	for n := 2 * r.uvarint(); n > 0 && !r.failed(); n-- {
		number := r.uvarint()
		if number >= uint64(table.numSymbols) {
			return fmt.Errorf("unknown symbol %d", number)
		}
		s.numbers = append(s.numbers, number)
	}
	if len(deleted) > 0 {
		s.metas = r.appendMetas(s.metas[:0])
		survives := func(c chunks.Meta) bool {
			return !tombstones.Interval{Mint: c.MinTime, Maxt: c.MaxTime}.IsSubrange(deleted)
		}
		if !slices.ContainsFunc(s.metas, survives) {
			s.numbers = s.numbers[:0]
		}
	}
	if r.failed() {
		return encoding.ErrInvalidSize
	}
	return nil
}

// VisitSymbols calls visit for each symbol of the index, and tells it whether a series of the block
// has that label name or value. It ignores tombstones. The symbol is only valid during the call.
func (b *Block) VisitSymbols(ctx context.Context, visit func(symbol string, used bool)) error {
	used, err := b.usedSymbols(ctx, nil)
	if err != nil {
		return err
	}
	ir, err := b.Block.Index()
	if err != nil {
		return err
	}
	defer ir.Close()
	symbols := ir.Symbols()
	for n := 0; symbols.Next(); n++ {
		visit(symbols.At(), used.has(n))
	}
	return symbols.Err()
}

// withSymbols is a block whose symbol table is restricted to a set.
type withSymbols struct {
	tsdb.BlockReader
	keep symbolSet
}

// Index implements tsdb.BlockReader.
func (b withSymbols) Index() (tsdb.IndexReader, error) {
	ir, err := b.BlockReader.Index()
	if err != nil {
		return nil, err
	}
	return indexWithSymbols{ir, b.keep}, nil
}

type indexWithSymbols struct {
	tsdb.IndexReader
	keep symbolSet
}

// Symbols implements tsdb.IndexReader.
func (x indexWithSymbols) Symbols() index.StringIter {
	return &keptSymbols{StringIter: x.IndexReader.Symbols(), keep: x.keep}
}

type keptSymbols struct {
	index.StringIter
	keep symbolSet
	next int // The number of the next symbol.
}

// Next implements index.StringIter.
func (s *keptSymbols) Next() bool {
	for s.StringIter.Next() {
		s.next++
		if s.keep.has(s.next - 1) {
			return true
		}
	}
	return false
}

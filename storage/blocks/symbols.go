// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// TSDB copies the whole symbol table of a block into its successor, so the label values of deleted
// series would stay in the index for as long as any of its samples. This file finds the symbols that
// are still in use.

// symbolSet is a bit set of the numbers of a block's symbols.
type symbolSet []uint64

func (s symbolSet) add(n uint32) { s[n/64] |= 1 << (n % 64) }

func (s symbolSet) has(n int) bool { return s[n/64]&(1<<(n%64)) != 0 }

// usedSymbols returns the symbols of the series that have a chunk outside the tombstones in dead,
// which may be nil.
func (b *Block) usedSymbols(ctx context.Context, dead *Tombstones) (symbolSet, error) {
	ir, err := b.OpenIndex()
	if err != nil {
		return nil, err
	}
	defer ir.Close()
	name, value := index.AllPostingsKey()
	all, err := ir.Postings(ctx, name, value)
	if err != nil {
		return nil, err
	}
	used := make(symbolSet, ir.NumSymbols()/64+1)
	var symbols []uint32
	var metas []chunks.Meta
	for all.Next() {
		if err := progress.Advance(ctx); err != nil {
			return nil, err
		}
		var deleted tombstones.Intervals
		if dead != nil {
			deleted, _ = dead.Get(all.At()) // Never fails.
		}
		wantedMetas := &metas
		if len(deleted) == 0 {
			wantedMetas = nil
		}
		if err := ir.SeriesSymbols(all.At(), &symbols, wantedMetas); err != nil {
			return nil, err
		}
		survives := func(c chunks.Meta) bool {
			return !tombstones.Interval{Mint: c.MinTime, Maxt: c.MaxTime}.IsSubrange(deleted)
		}
		if len(deleted) > 0 && !slices.ContainsFunc(metas, survives) {
			continue
		}
		for _, n := range symbols {
			used.add(n)
		}
	}
	return used, all.Err()
}

// VisitSymbols calls visit for each symbol of the index, and tells it whether a series of the block
// has that label name or value. It ignores tombstones.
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

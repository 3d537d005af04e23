// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"encoding/binary"
	"hash/maphash"
	"math/bits"
	"sort"
)

const (
	// symbolStride is the distance between the symbols whose offsets a symbolFinder stores.
	symbolStride = 16
	// maxCachedSymbols limits the cache of a symbolFinder to 1 MiB.
	maxCachedSymbols = 1 << 17
)

// symbolFinder maps between symbols and their numbers in the symbol table of an index. It searches
// the memory-mapped table, so that a block with millions of symbols needs little heap.
type symbolFinder struct {
	table   []byte   // The symbols in order, each preceded by its length as a uvarint.
	offsets []uint32 // Offset in table of every symbolStride-th symbol.
	seed    maphash.Seed
	cache   []cachedSymbol // Direct-mapped by hash. The zero value is a valid entry.
}

type cachedSymbol struct{ number, offset uint32 }

// newSymbolFinder returns a symbolFinder for a table of n symbols. n must not be 0.
func newSymbolFinder(table []byte, n int) *symbolFinder {
	f := &symbolFinder{
		table:   table,
		offsets: make([]uint32, 0, n/symbolStride+1),
		seed:    maphash.MakeSeed(),
		cache:   make([]cachedSymbol, min(4<<bits.Len(uint(n)), maxCachedSymbols)),
	}
	offset := uint32(0)
	for i := range n {
		if i%symbolStride == 0 {
			f.offsets = append(f.offsets, offset)
		}
		_, offset = f.at(offset)
	}
	return f
}

// at returns the symbol at an offset, and the offset of the next symbol.
func (f *symbolFinder) at(offset uint32) (symbol []byte, next uint32) {
	length, n := binary.Uvarint(f.table[offset:])
	start := offset + uint32(n)
	next = start + uint32(length)
	return f.table[start:next], next
}

// symbol returns the symbol with a valid number.
func (f *symbolFinder) symbol(number uint32) (symbol []byte) {
	offset := f.offsets[number/symbolStride]
	for range number%symbolStride + 1 {
		symbol, offset = f.at(offset)
	}
	return symbol
}

// number returns the number of a symbol, and whether it is in the table.
func (f *symbolFinder) number(symbol string) (uint32, bool) {
	cached := &f.cache[maphash.String(f.seed, symbol)&uint64(len(f.cache)-1)]
	if s, _ := f.at(cached.offset); string(s) == symbol {
		return cached.number, true
	}
	stride := max(0, sort.Search(len(f.offsets), func(i int) bool {
		s, _ := f.at(f.offsets[i])
		return string(s) > symbol
	})-1)
	offset := f.offsets[stride]
	for i := 0; i < symbolStride && int(offset) < len(f.table); i++ {
		s, next := f.at(offset)
		if string(s) == symbol {
			*cached = cachedSymbol{uint32(stride*symbolStride + i), offset}
			return cached.number, true
		}
		offset = next
	}
	return 0, false
}

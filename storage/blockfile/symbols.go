// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"fmt"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/tsdb/index"
)

const (
	// symbolsPerSpan is small, because a whole span is verified to look up one symbol.
	symbolsPerSpan = 8
	// These two limit the cache of a block to about 300 KiB. It usually takes a fifth of that.
	maxCachedSymbols    = 1024
	maxCachedSymbolSize = 256
)

// symbolTable holds the label names and values of an index, numbered in sorted order.
type symbolTable struct {
	spans
	size int
	// refs has the ref of each symbol, in ascending order. It is nil if the ref is the number.
	refs []uint64
	// cache is direct-mapped by number. Neighboring series share most of their symbols.
	cache []atomic.Pointer[cachedSymbol]
}

type cachedSymbol struct {
	number uint32
	text   string
}

// load verifies the table at offset. visit, unless it is nil, gets the offset of each symbol.
func (t *symbolTable) load(f File, offset int64, visit func(offset int64)) (err error) {
	t.spans, err = scanTable(f, offset, func(r *varints, offset int64) bool {
		r.bytes()
		if r.failed() {
			return false
		}
		if visit != nil {
			visit(offset)
		}
		t.size++
		return (t.size-1)%symbolsPerSpan == 0
	})
	if err != nil {
		return fmt.Errorf("read symbols: %w", err)
	}
	t.cache = make([]atomic.Pointer[cachedSymbol], min(1<<bits.Len(uint(t.size)), maxCachedSymbols))
	return nil
}

// number returns the number of the symbol to which a series entry refers, and whether it exists.
func (t *symbolTable) number(ref uint64) (uint32, bool) {
	if t.refs == nil {
		return uint32(ref), ref < uint64(t.size)
	}
	n, ok := slices.BinarySearch(t.refs, ref)
	return uint32(n), ok
}

// get returns the symbol with a valid number.
func (t *symbolTable) get(number uint32) (string, error) {
	slot := &t.cache[int(number)&(len(t.cache)-1)]
	cached := slot.Load()
	if cached != nil && cached.number == number {
		return cached.text, nil
	}
	buf := getBuffer()
	defer putBuffer(buf)
	span, err := t.read(int(number/symbolsPerSpan), buf)
	if err != nil {
		return "", err
	}
	r := varints{b: span}
	for range number % symbolsPerSpan {
		r.bytes()
	}
	text := string(r.bytes())
	if len(text) <= maxCachedSymbolSize {
		slot.Store(&cachedSymbol{number, text})
	}
	return text, nil
}

// NumSymbols returns the number of symbols.
func (x *Index) NumSymbols() int { return x.symbols.size }

// Symbol returns the symbol with a number that SeriesSymbols has returned.
func (x *Index) Symbol(number uint32) (string, error) {
	text, err := x.symbols.get(number)
	return text, x.fail(err)
}

// Symbols implements tsdb.IndexReader.
func (x *Index) Symbols() index.StringIter { return &symbolIterator{index: x} }

type symbolIterator struct {
	index    *Index
	nextSpan int
	r        varints
	buf      []byte
	current  string
	err      error
}

func (it *symbolIterator) Next() bool {
	if !it.r.more() {
		if it.err != nil || it.nextSpan == it.index.symbols.count() {
			return false
		}
		span, err := it.index.symbols.read(it.nextSpan, &it.buf)
		it.r, it.err = varints{b: span}, it.index.fail(err)
		it.nextSpan++
	}
	it.current = string(it.r.bytes())
	return it.err == nil
}

func (it *symbolIterator) At() string { return it.current }

func (it *symbolIterator) Err() error { return it.err }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// This file has the shortcuts of querier.Querier.ScanSizes and of series calls. They return no errors,
// because the caller falls back to the regular readers, which do.

// SeriesMatcher returns a function that decodes the chunk metas of a series if it has the labels ls.
// That function then returns the symbol references of the labels, and otherwise nil. other is nil, or
// the result for ls in one other block. The function is valid until x is closed, and its result until
// the next call. The metas may be nil.
func (x *indexReader) SeriesMatcher() func(_ storage.SeriesRef, ls labels.Labels, other []uint32, _ *[]chunks.Meta) []uint32 {
	return (&seriesMatcher{indexReader: x}).match
}

// seriesMatcher learns which symbols of another block equal its own, because comparing references is
// much cheaper than comparing text.
type seriesMatcher struct {
	*indexReader
	symbols []uint32
	// equal is a direct-mapped cache. It stores the references plus 1, so that 0 is an empty slot.
	equal [8192]struct{ other, own uint32 }
}

func (m *seriesMatcher) match(ref storage.SeriesRef, ls labels.Labels, other []uint32, metas *[]chunks.Meta) []uint32 {
	if m.SeriesSymbols(ref, &m.symbols, metas) != nil {
		return nil
	}
	if !m.knownToEqual(other) {
		if !m.equalsText(ls) {
			return nil
		}
		for i, symbol := range other {
			slot := &m.equal[symbol%uint32(len(m.equal))]
			slot.other, slot.own = symbol+1, m.symbols[i]+1
		}
	}
	m.countRead(metas)
	return m.symbols
}

func (m *seriesMatcher) knownToEqual(other []uint32) bool {
	if other == nil || len(other) != len(m.symbols) {
		return false
	}
	for i, symbol := range other {
		if slot := m.equal[symbol%uint32(len(m.equal))]; slot.other != symbol+1 || slot.own != m.symbols[i]+1 {
			return false
		}
	}
	return true
}

func (m *seriesMatcher) equalsText(ls labels.Labels) bool {
	rest, equal := m.symbols, true
	ls.Range(func(l labels.Label) {
		equal = equal && len(rest) > 0 && m.symbolIs(rest[0], l.Name) && m.symbolIs(rest[1], l.Value)
		if equal {
			rest = rest[2:]
		}
	})
	return equal && len(rest) == 0
}

func (m *seriesMatcher) symbolIs(number uint32, text string) bool {
	symbol, err := m.Symbol(number)
	return err == nil && symbol == text
}

// ChunkLengths returns a function that returns the length of a chunk's data, or 0. It is valid until
// x is closed.
func (x *indexReader) ChunkLengths() func(chunks.ChunkRef) int {
	var buf []byte
	return func(ref chunks.ChunkRef) int {
		_, data, _ := x.block.CopyChunk(ref, &buf)
		return len(data)
	}
}

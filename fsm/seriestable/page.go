// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"sync/atomic"

	"github.com/deucaliondb/deucalion/storage"
)

// Page gives access to the fields of a range of consecutive series IDs, which are adjacent in
// memory. It and the pointers that it returns are valid until the next call of Table.Drop.
//
// Its methods must be called from the apply goroutine, except for LastT.
type Page struct {
	*slab
	first  uint64
	n      uint32 // Number of IDs. Guarded by Table.mu.
	offset uint32 // The slot of an ID minus the ID, modulo slabSize.
}

// droppedPage is the page of all dropped series, so that a reference to one keeps no slab in memory.
// It is never written to.
var droppedPage = func() *Page {
	b := &slab{rows: &Rows{}}
	for i := range b.lastT {
		b.lastT[i].Store(storage.NoTime)
	}
	return &Page{slab: b}
}()

// slot returns the index of a series within its slab.
func (p *Page) slot(id uint64) uint64 { return (id + uint64(p.offset)) % slabSize }

// end returns the first ID after the page.
func (p *Page) end() uint64 { return p.first + uint64(p.n) }

// Has reports whether id belongs to the page. p may be nil.
func (p *Page) Has(id uint64) bool { return p != nil && id-p.first < uint64(p.n) }

// Series returns the series with the given ID, or nil if the ID was never assigned or has been
// dropped.
func (p *Page) Series(id uint64) *Series { return p.rows.series[p.slot(id)] }

// LastT returns the highest timestamp appended to the series, in milliseconds. Deletes and imports
// do not change it. Only the apply goroutine may write it.
func (p *Page) LastT(id uint64) *atomic.Int64 { return &p.lastT[p.slot(id)] }

// Ref returns the cached position of the series in the active memtable.
func (p *Page) Ref(id uint64) *storage.Ref { return &p.refs[p.slot(id)] }

// Owner returns the owner of the series, or nil if it has none.
func (p *Page) Owner(id uint64) *Owner { return p.rows.owner(p.slot(id)) }

// Kind returns the type of the newest sample of the series.
func (p *Page) Kind(id uint64) Kind { return p.rows.kinds[p.slot(id)] }

// LastT is like Page.LastT.
func (s *Series) LastT() *atomic.Int64 { return s.page.Load().LastT(s.ID) }

// Ref is like Page.Ref.
func (s *Series) Ref() *storage.Ref { return s.page.Load().Ref(s.ID) }

// Owner is like Page.Owner.
func (s *Series) Owner() *Owner { return s.page.Load().Owner(s.ID) }

// Kind is like Page.Kind.
func (s *Series) Kind() Kind { return s.page.Load().Kind(s.ID) }

// Sum returns the fingerprint of the series' labels, or 0 if it has none. See Sums. It is computed on
// first use, because only a node that receives the series by remote write 2.0 needs it. Safe for
// concurrent use.
func (s *Series) Sum() uint64 {
	sum := s.sum.Load()
	if sum != 0 {
		return sum
	}
	sums := s.page.Load().sums
	if sums == nil { // The series has been dropped.
		return 0
	}
	sum = sums.of(s.Labels)
	s.sum.Store(sum)
	return sum
}

// SetKind sets the type of the newest sample of s. Must be called from the apply goroutine.
func (t *Table) SetKind(s *Series, k Kind) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := s.page.Load()
	p.mutableRows().kinds[p.slot(s.ID)] = k
}

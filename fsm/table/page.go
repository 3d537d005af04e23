// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import (
	"sync/atomic"

	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	pageBits = 12
	pageSize = 1 << pageBits
)

// Page holds the per-series fields that are read or written for every sample, for pageSize
// consecutive IDs. They are kept apart from Series, because a write to a cache line invalidates it
// for all other CPUs, and so that a scan over many IDs touches no other memory.
//
// Its methods must be called from the apply goroutine, except for LastT.
type Page struct {
	number uint64 // The ID of any series in the page, shifted right by pageBits.

	lastT [pageSize]atomic.Int64
	refs  [pageSize]storage.Ref // Only used by the apply goroutine.
	sums  [pageSize]uint64      // Immutable once set. See Sums.
	used  int
	size  *size // That of the table.

	// Table.mu guards rows and shared. Only the apply goroutine writes rows, so it may read them
	// without the lock.
	rows   *Rows
	shared bool // Other goroutines read rows without a lock, so it must be copied before a write.

	// pairs is the HA deduplication state, or nil if no series in the page has any. Only the apply
	// goroutine uses it.
	pairs       *[pageSize]pairs.Pair
	pairsShared bool // A Copy refers to pairs, so it must be copied before a write.

	// members replaces pairs from entry.LevelFamilies on. Only the apply goroutine uses it.
	members *memberPage
}

// Rows holds the fields of a page's series that rarely change. It is copy-on-write, so a snapshot
// of a million series only has to copy one pointer per page.
type Rows struct {
	series [pageSize]*Series
	owners *[pageSize]*Owner // Nil until a series has an owner. Series from remote write have none.
	kinds  [pageSize]Kind
}

func (r *Rows) owner(place uint64) *Owner {
	if r.owners == nil {
		return nil
	}
	return r.owners[place]
}

// mutableRows returns the rows for writing, copying them first if they are shared. Table.mu must be
// held.
func (p *Page) mutableRows() *Rows {
	if p.shared {
		own := *p.rows
		if own.owners != nil {
			own.owners = new(*own.owners)
		}
		p.rows, p.shared = &own, false
	}
	return p.rows
}

// slot returns the index of a series within its page.
func slot(id uint64) uint64 { return id & (pageSize - 1) }

// Has reports whether id belongs to the page. p may be nil.
func (p *Page) Has(id uint64) bool { return p != nil && p.number == id>>pageBits }

// Series returns the series with the given ID, or nil if the ID was never assigned or has been
// dropped.
func (p *Page) Series(id uint64) *Series { return p.rows.series[slot(id)] }

// LastT returns the highest timestamp appended to the series, in milliseconds. Deletes and imports
// do not change it. Only the apply goroutine may write it.
func (p *Page) LastT(id uint64) *atomic.Int64 { return &p.lastT[slot(id)] }

// Ref returns the cached position of the series in the active memtable.
func (p *Page) Ref(id uint64) *storage.Ref { return &p.refs[slot(id)] }

// Owner returns the owner of the series, or nil if it has none.
func (p *Page) Owner(id uint64) *Owner { return p.rows.owner(slot(id)) }

// Kind returns the type of the newest sample of the series.
func (p *Page) Kind(id uint64) Kind { return p.rows.kinds[slot(id)] }

// LastT is like Page.LastT.
func (s *Series) LastT() *atomic.Int64 { return s.page.LastT(s.ID) }

// Ref is like Page.Ref.
func (s *Series) Ref() *storage.Ref { return s.page.Ref(s.ID) }

// Owner is like Page.Owner.
func (s *Series) Owner() *Owner { return s.page.Owner(s.ID) }

// Kind is like Page.Kind.
func (s *Series) Kind() Kind { return s.page.Kind(s.ID) }

// Sum returns the fingerprint of the series' labels. See Sums.
func (s *Series) Sum() uint64 { return s.page.sums[slot(s.ID)] }

// SetKind sets the type of the newest sample of s. Must be called from the apply goroutine.
func (t *Table) SetKind(s *Series, k Kind) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.page.mutableRows().kinds[slot(s.ID)] = k
}

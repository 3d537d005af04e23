// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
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

	// Table.mu guards rows and shared. Only the apply goroutine writes rows, so it may read them
	// without the lock.
	rows   *Rows
	shared bool // Other goroutines read rows without a lock, so it must be copied before a write.

	// pairs is the HA deduplication state, or nil if no series in the page has any. Only the apply
	// goroutine uses it.
	pairs       *[pageSize]pairs.Pair
	pairsShared bool // A Copy refers to pairs, so it must be copied before a write.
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

// Pair returns the HA deduplication state of s for modification. If its page has no such state,
// Pair allocates it if make is true and returns nil otherwise. Must be called from the apply
// goroutine.
func (s *Series) Pair(make bool) *pairs.Pair {
	p := s.page
	switch {
	case p.pairs == nil && !make:
		return nil
	case p.pairs == nil:
		p.pairs = new([pageSize]pairs.Pair)
	}
	return p.Pair(s.ID)
}

// Pair returns the HA deduplication state of a series for modification. The series must be Paired.
func (p *Page) Pair(id uint64) *pairs.Pair {
	if p.pairsShared {
		own := *p.pairs
		p.pairs, p.pairsShared = &own, false
	}
	return &p.pairs[slot(id)]
}

// Paired reports whether HA replicas have sent samples of the series.
func (p *Page) Paired(id uint64) bool { return p.pairs != nil && p.pairs[slot(id)].Last != 0 }

// ChangePairs calls change on the deduplication state of each Paired series for which concerned
// returns true. Must be called from the apply goroutine.
func (t *Table) ChangePairs(concerned func(labels.Labels, *pairs.Pair) bool, change func(*pairs.Pair)) {
	for _, p := range t.pages {
		if p.pairs == nil {
			continue
		}
		for i, s := range p.rows.series {
			if s != nil && p.pairs[i].Last != 0 && concerned(s.Labels, &p.pairs[i]) {
				change(s.Pair(true))
			}
		}
	}
}

// share returns an immutable view of the rows of all pages, by page number. The caller must not
// modify it. Safe for concurrent use.
func (t *Table) share() map[uint64]*Rows {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make(map[uint64]*Rows, len(t.pages))
	for k, p := range t.pages {
		p.shared = true
		out[k] = p.rows
	}
	return out
}

// Copy is a point-in-time copy of a Table.
type Copy struct {
	table *Table
	n     int64
	pages []uint64 // Page numbers in ascending order.
	rows  map[uint64]*Rows
	lastT [][pageSize]int64 // Parallel to pages.
	pairs map[uint64]*[pageSize]pairs.Pair
}

// Copy returns a point-in-time copy of the table, which the caller must Release. Must be called
// from the apply goroutine.
func (t *Table) Copy() *Copy {
	c := &Copy{table: t, n: t.N.Load(), rows: t.share()}
	c.pages = slices.Sorted(maps.Keys(c.rows))
	if spare := t.spareTimes.Swap(nil); spare != nil {
		c.lastT = *spare
	}
	c.lastT = slices.Grow(c.lastT[:0], len(c.pages))[:len(c.pages)]
	c.pairs = map[uint64]*[pageSize]pairs.Pair{}
	for i, k := range c.pages {
		if p := t.pages[k]; p.pairs != nil {
			c.pairs[k], p.pairsShared = p.pairs, true
		}
		from, to := &t.pages[k].lastT, &c.lastT[i]
		for j := range from {
			to[j] = from[j].Load()
		}
	}
	return c
}

// Release makes the copy's timestamp buffer available to the next copy. Allocating 8 MB for a
// million series can take longer than filling it.
func (c *Copy) Release() {
	if own := c.lastT; own != nil {
		c.lastT = nil
		c.table.spareTimes.Store(&own)
	}
}

// List returns all series sorted by ID, and all owners sorted by name. It may be called from any
// goroutine.
func (c *Copy) List() (all []snapshot.Series, owners []snapshot.Owner) {
	all = make([]snapshot.Series, 0, c.n)
	owned := map[string][]uint64{}
	for i, k := range c.pages {
		r := c.rows[k]
		for j, s := range r.series {
			if s == nil {
				continue
			}
			all = append(all, snapshot.Series{ID: s.ID, LastT: c.lastT[i][j], Kind: byte(r.kinds[j]), Labels: s.Labels})
			if o := r.owner(uint64(j)); o != nil {
				owned[o.name] = append(owned[o.name], s.ID)
			}
		}
	}
	for _, name := range entry.SortedKeys(owned) {
		owners = append(owners, snapshot.Owner{Name: name, Series: owned[name]})
	}
	return all, owners
}

// Pairs returns the HA deduplication state of all Paired series, sorted by ID. It may be called
// from any goroutine.
func (c *Copy) Pairs() (all []snapshot.Pair) {
	for _, k := range c.pages {
		of := c.pairs[k]
		for j, s := range c.rows[k].series {
			if of != nil && s != nil && of[j].Last != 0 {
				all = append(all, snapshot.Pair{ID: s.ID, Pair: of[j]})
			}
		}
	}
	return all
}

// ResetPairs restores the HA deduplication state from a snapshot. The series must already be in t.
func (t *Table) ResetPairs(all []snapshot.Pair) error {
	for _, x := range all {
		s := t.ByID(x.ID)
		if s == nil {
			return fmt.Errorf("%w: deduplication state refers to an unknown series", snapshot.ErrUnusable)
		}
		*s.Pair(true) = x.Pair
		t.Senders.Hold(0, x.Holder)
	}
	return nil
}

// Owner is the writer of the newest samples of a set of series. See entry.Claim. The table only
// keeps owners that have at least one series.
type Owner struct {
	name   string
	series map[*Series]struct{} // Guarded by Table.mu.
}

// Owner returns the owner with the given name, or a new one if that name has no series yet. It
// returns nil for the empty name. Must be called from the apply goroutine.
func (t *Table) Owner(name string) *Owner {
	if o := t.owners[name]; o != nil || name == "" {
		return o
	}
	return &Owner{name: name, series: map[*Series]struct{}{}}
}

// Own makes o the owner of s. o may be nil. Must be called from the apply goroutine.
func (t *Table) Own(s *Series, o *Owner) {
	old := s.Owner()
	if old == o {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if old != nil {
		delete(old.series, s)
		if len(old.series) == 0 {
			delete(t.owners, old.name)
		}
	}
	r := s.page.mutableRows()
	if r.owners == nil {
		r.owners = new([pageSize]*Owner)
	}
	if r.owners[slot(s.ID)] = o; o != nil {
		o.series[s] = struct{}{}
		t.owners[o.name] = o
	}
}

// Owned returns the labels of the owner's series whose newest sample is older than before, in
// milliseconds. Safe for concurrent use.
func (t *Table) Owned(owner string, before int64) (out []labels.Labels) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if o := t.owners[owner]; o != nil {
		for s := range o.series {
			if s.LastT().Load() < before {
				out = append(out, s.Labels)
			}
		}
	}
	return out
}

// ResetOwners restores the owners from a snapshot. The series must already be in t.
func (t *Table) ResetOwners(owners []snapshot.Owner) error {
	for _, x := range owners {
		o := t.Owner(x.Name)
		for _, id := range x.Series {
			s := t.ByID(id)
			if s == nil || o == nil {
				return fmt.Errorf("%w: owner %q refers to an unknown series", snapshot.ErrUnusable, x.Name)
			}
			t.Own(s, o)
		}
	}
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	slabSize = 1 << 12
	// The slabs are compacted once there is a dropped series for every compactDivisor live ones.
	compactDivisor = 4
)

// slab holds the fields that are read or written for every sample, for up to slabSize series in the
// order of their IDs. They are kept apart from Series, because a write to a cache line invalidates
// it for all other CPUs, and so that a scan over many IDs touches no other memory.
type slab struct {
	// Table.mu guards rows and shared. Only the apply goroutine writes rows, so it may read them
	// without the lock.
	rows   *Rows
	shared bool // Other goroutines read rows without a lock, so it must be copied before a write.

	// pairs is the HA deduplication state, or nil if no series in the slab has any. Only the apply
	// goroutine uses it.
	pairs       *[slabSize]dedup.Pair
	pairsShared bool // A Copy refers to pairs, so it must be copied before a write.

	// members replaces pairs from log format level 11 on. Only the apply goroutine uses it.
	members *memberSlab

	size  *size  // That of the table.
	sums  *Sums  // Those of the table.
	pages []Page // In the order of their IDs. Guarded like rows.

	lastT [slabSize]atomic.Int64
	refs  [slabSize]storage.Ref // Only used by the apply goroutine.
}

// Rows holds the fields of a slab's series that rarely change. It is copy-on-write, so a snapshot
// of a million series only has to copy one pointer per slab.
type Rows struct {
	series [slabSize]*Series
	owners *[slabSize]*Owner // Nil until a series has an owner. Series from remote write have none.
	kinds  [slabSize]Kind
}

func (r *Rows) owner(slot uint64) *Owner {
	if r.owners == nil {
		return nil
	}
	return r.owners[slot]
}

func (r *Rows) setOwner(slot uint64, o *Owner) {
	if r.owners == nil {
		r.owners = new([slabSize]*Owner)
	}
	r.owners[slot] = o
}

// mutableRows returns the rows for writing, copying them first if they are shared. Table.mu must be
// held.
func (b *slab) mutableRows() *Rows {
	if b.shared {
		own := *b.rows
		if own.owners != nil {
			own.owners = new(*own.owners)
		}
		b.rows, b.shared = &own, false
	}
	return b.rows
}

// layout maps series IDs to slots in slabs. IDs are in the log and are never reused, but the layout
// is local to a node, so it can leave out the IDs of dropped series.
type layout struct {
	slabs  []*slab
	firsts []uint64 // The first ID of each slab, so that a search reads no other slab.
	slots  int      // Number of slots in use, including those of dropped series.
	pages  int
}

// search returns the number of slabs that start at or before id.
func (l *layout) search(id uint64) int {
	i, found := slices.BinarySearch(l.firsts, id)
	if found {
		i++
	}
	return i
}

// page returns the page that has id, or nil.
func (l *layout) page(id uint64) *Page {
	n := l.search(id)
	if n == 0 {
		return nil
	}
	pages := l.slabs[n-1].pages
	if p := &pages[sort.Search(len(pages)-1, func(i int) bool { return pages[i+1].first > id })]; p.Has(id) {
		return p
	}
	return nil
}

// allocate gives the next free slot to id, and returns its page.
func (l *layout) allocate(id uint64, t *Table) *Page {
	slot := uint64(l.slots % slabSize)
	l.slots++
	if slot == 0 {
		l.slabs, l.firsts = append(l.slabs, &slab{rows: &Rows{}, size: &t.size, sums: t.sums}), append(l.firsts, id)
	}
	b := l.slabs[len(l.slabs)-1]
	if slot == 0 || b.pages[len(b.pages)-1].end() != id {
		l.pages++
		b.addPage(Page{slab: b, first: id, offset: uint32(slot - id)})
	}
	p := &b.pages[len(b.pages)-1]
	p.n++
	return p
}

func (b *slab) addPage(next Page) {
	if n := len(b.pages); n == cap(b.pages) {
		b.pages = append(make([]Page, 0, min(n+n/2+1, slabSize)), b.pages...)
		for i := range b.pages { // The series must not keep the old array in memory.
			p := &b.pages[i]
			for id := p.first; p.Has(id); id++ {
				if s := p.Series(id); s != nil {
					s.page.Store(p)
				}
			}
		}
	}
	b.pages = append(b.pages, next)
}

// needsCompaction reports whether dropped series waste enough slots to pay for moving the others.
func (t *Table) needsCompaction() bool {
	n := int(t.N.Load())
	return t.slots-n > n/compactDivisor
}

// compact moves all series into new slabs without gaps. Otherwise each series that outlives its
// neighbors would keep a slab in memory. Concurrent readers may use the old slabs meanwhile, which
// stay valid because nothing is appended. The caller must hold the lock of t.Elections.
func (t *Table) compact() {
	var to layout
	t.size.pairSlabs.Store(0)
	t.size.memberSlabs.Store(0)
	all := make([]*Series, 0, t.N.Load())
	for _, b := range t.slabs {
		for _, s := range &b.rows.series {
			if s != nil {
				all = append(all, s)
			}
		}
	}
	slices.SortFunc(all, func(a, b *Series) int { return cmp.Compare(a.ID, b.ID) }) // See Restore.
	for _, s := range all {
		t.move(s, s.page.Load(), to.allocate(s.ID, t))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.layout = to
	t.size.setLayout(&to)
	t.byHash.shrink()
	t.owners, t.tenants = shrunk(t.owners), shrunk(t.tenants)
}

func (t *Table) move(s *Series, from, to *Page) {
	id, i := s.ID, to.slot(s.ID)
	to.rows.series[i], to.rows.kinds[i], to.refs[i] = s, from.Kind(id), *from.Ref(id)
	to.lastT[i].Store(from.LastT(id).Load())
	s.page.Store(to)
	if o := from.Owner(id); o != nil {
		to.rows.setOwner(i, o)
	}
	if from.pairs != nil {
		*s.Pair(true) = from.pairs[from.slot(id)]
	}
	if m := from.Member(id); m != nil {
		t.Elections.VacateSlot(m)
		t.Attach(s, m)
	}
	for i := range s.After { // A prediction must not keep a dropped series in memory.
		next := s.After[i].Load()
		if next != nil && next.Dropped() {
			s.After[i].Store(nil)
		}
	}
}

// shrunk returns a copy of m without the capacity that deleted keys have left. maps.Clone keeps it.
func shrunk[K comparable, V any](m map[K]V) map[K]V {
	out := make(map[K]V, len(m))
	maps.Copy(out, m)
	return out
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"iter"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// share returns an immutable view of the rows of all slabs, in order. Safe for concurrent use.
func (t *Table) share() []*Rows {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make([]*Rows, len(t.slabs))
	for i, b := range t.slabs {
		b.shared = true
		out[i] = b.rows
	}
	return out
}

// Copy is a point-in-time copy of a Table.
type Copy struct {
	table  *Table
	n      int64
	nextID uint64
	// These have one element per slab.
	firsts []uint64
	rows   []*Rows
	lastT  [][slabSize]int64
	pairs  []*[slabSize]dedup.Pair
}

// Copy returns a point-in-time copy of the table, which the caller must Release. Must be called
// from the apply goroutine.
func (t *Table) Copy() *Copy {
	c := &Copy{table: t, n: t.N.Load(), nextID: t.NextID, firsts: t.firsts, rows: t.share()}
	n := len(c.rows)
	c.lastT, c.pairs = make([][slabSize]int64, n), make([]*[slabSize]dedup.Pair, n)
	for i, b := range t.slabs {
		c.pairs[i], b.pairsShared = b.pairs, b.pairs != nil
		from, to := &b.lastT, &c.lastT[i]
		for j := range from {
			to[j] = from[j].Load()
		}
	}
	return c
}

// Release frees the copy's timestamps, which take 8 bytes per series.
func (c *Copy) Release() { c.lastT = nil }

// List returns all series sorted by ID, and all owners sorted by name. It may be called from any
// goroutine.
func (c *Copy) List() (all []snapshot.Series, owners []snapshot.Owner) {
	return slices.AppendSeq(make([]snapshot.Series, 0, c.n), c.All()), c.Owners()
}

// All yields the series of List without allocating them.
func (c *Copy) All() iter.Seq[snapshot.Series] { return c.From(0) }

// From implements snapshot.SeriesSource.
func (c *Copy) From(id uint64) iter.Seq[snapshot.Series] {
	return func(yield func(snapshot.Series) bool) {
		after, _ := slices.BinarySearch(c.firsts, id)
		for i := max(after-1, 0); i < len(c.rows); i++ {
			r := c.rows[i]
			for j, s := range &r.series {
				if s == nil || s.ID < id {
					continue
				}
				if !yield(snapshot.Series{ID: s.ID, LastT: c.lastT[i][j], Kind: byte(r.kinds[j]), Labels: s.Labels}) {
					return
				}
			}
		}
	}
}

// IDFinder returns a function that returns the ID of a series in c. It returns 0 for all other
// labels, and for the series that the table has dropped since. See Table.Finder.
func (c *Copy) IDFinder() func(labels.Labels) uint64 {
	find := c.table.Finder()
	return func(ls labels.Labels) uint64 {
		// IDs are never reused, so a series that is older than c and still exists is in c.
		if s := find(ls); s != nil && s.ID < c.nextID {
			return s.ID
		}
		return 0
	}
}

// Owners returns the owners of List.
func (c *Copy) Owners() (owners []snapshot.Owner) {
	owned := map[string][]uint64{}
	for _, r := range c.rows {
		if r.owners == nil {
			continue
		}
		for j, s := range &r.series {
			if o := r.owner(uint64(j)); s != nil && o != nil {
				owned[o.name] = append(owned[o.name], s.ID)
			}
		}
	}
	for _, name := range entry.SortedKeys(owned) {
		owners = append(owners, snapshot.Owner{Name: name, Series: owned[name]})
	}
	return owners
}

// Pairs returns the HA deduplication state of all Paired series, sorted by ID. It may be called
// from any goroutine.
func (c *Copy) Pairs() (all []snapshot.Pair) {
	for k, of := range c.pairs {
		for j, s := range c.rows[k].series {
			if of != nil && s != nil && of[j].Last != 0 {
				all = append(all, snapshot.Pair{ID: s.ID, Pair: of[j]})
			}
		}
	}
	return all
}

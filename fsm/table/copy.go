// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import (
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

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

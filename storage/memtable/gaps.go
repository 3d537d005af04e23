// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"slices"
	"sync"
	"unsafe"

	"github.com/prometheus/prometheus/storage"
)

// Gaps is a set of timestamps at which a series has no sample: a range of time, except for the few
// samples in it. It fills one cache line. The zero value is empty.
type Gaps struct {
	base int64 // The other fields are milliseconds since base.
	from uint32
	// taken is sorted. Its last element is the exclusive end of the range.
	taken [13]uint32
}

// GapsFrom returns the widest Gaps that start at t.
func GapsFrom(t int64) Gaps {
	g := Gaps{base: t}
	for i := range g.taken {
		g.taken[i] = math.MaxUint32
	}
	return g
}

// offset returns t relative to g.base, and whether t is within the range.
func (g *Gaps) offset(t int64) (uint32, bool) {
	d := uint64(t - g.base)
	return uint32(d), t >= g.base && d >= uint64(g.from) && d < uint64(g.taken[len(g.taken)-1])
}

// Has reports whether t is in the set.
func (g *Gaps) Has(t int64) bool {
	d, ok := g.offset(t)
	return ok && !slices.Contains(g.taken[:], d)
}

// Take removes t from the set, which may shorten the range. It reports whether t was within the range.
func (g *Gaps) Take(t int64) bool {
	d, ok := g.offset(t)
	if !ok {
		return false
	}
	i := len(g.taken) - 1
	for ; i > 0 && g.taken[i-1] > d; i-- {
		g.taken[i] = g.taken[i-1]
	}
	g.taken[i] = d
	return true
}

// EndAt removes t and all later timestamps. t must not be before the start of the range.
func (g *Gaps) EndAt(t int64) {
	if d, ok := g.offset(t); ok {
		for i := range g.taken {
			g.taken[i] = min(g.taken[i], d)
		}
	}
}

// gapsPerPage is small, because only a few scattered series may be late.
const gapsPerPage = 8

// gapCache holds the Gaps of the series that receive late samples. A backlog has many samples of
// each series, but often only one in each request, and each would otherwise decode a chunk.
type gapCache struct {
	mu    sync.Mutex // Acquired after Table.mu. The writer reads without it.
	pages []*[gapsPerPage]Gaps
}

// at returns the Gaps of a series, or nil.
func (c *gapCache) at(ref storage.SeriesRef) *Gaps {
	page := int(ref / gapsPerPage)
	if page >= len(c.pages) || c.pages[page] == nil {
		return nil
	}
	return &c.pages[page][ref%gapsPerPage]
}

// commit removes the timestamps of new samples. It also removes the earlier ones, because a backlog
// moves forward, and its samples would displace those that lie ahead.
func (c *gapCache) commit(ps []pending) {
	if len(c.pages) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range ps {
		g := c.at(storage.SeriesRef(ps[i].ref))
		if g == nil {
			continue
		}
		if d, ok := g.offset(ps[i].t); ok {
			g.from = d + 1
		}
	}
}

// SetGaps remembers timestamps at which a series has no committed sample, here or elsewhere. Commit
// keeps them true for this Table. Must be called by the writer.
func (t *Table) SetGaps(ref storage.SeriesRef, g Gaps) {
	c := &t.gaps
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.at(ref) == nil {
		page, before := int(ref/gapsPerPage), cap(c.pages)
		c.pages = append(c.pages, make([]*[gapsPerPage]Gaps, max(0, page+1-len(c.pages)))...)
		c.pages[page] = new([gapsPerPage]Gaps)
		t.usage.OutOfOrder += int64(unsafe.Sizeof(g))*gapsPerPage + int64(cap(c.pages)-before)*wordBytes
	}
	*c.at(ref) = g
}

// HasGaps reports whether SetGaps has been called. Safe for concurrent use.
func (t *Table) HasGaps() bool {
	t.gaps.mu.Lock()
	defer t.gaps.mu.Unlock()
	return len(t.gaps.pages) > 0
}

// InGaps reports whether at is in the remembered Gaps of a series. Safe for concurrent use.
func (t *Table) InGaps(ref storage.SeriesRef, at int64) bool {
	t.gaps.mu.Lock()
	defer t.gaps.mu.Unlock()
	g := t.gaps.at(ref)
	return g != nil && g.Has(at)
}

// ClearGaps empties the Gaps of all series. Must be called by the writer.
func (t *Table) ClearGaps() {
	t.gaps.mu.Lock()
	defer t.gaps.mu.Unlock()
	for _, page := range t.gaps.pages {
		if page != nil {
			clear(page[:])
		}
	}
}

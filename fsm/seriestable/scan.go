// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"iter"
	"math"
	"slices"
)

// Newest yields the series with an ID above after, newest first. It does not hold a lock while it
// yields, and may miss concurrent changes. Safe for concurrent use.
func (t *Table) Newest(after uint64) iter.Seq[*Series] {
	return func(yield func(*Series) bool) {
		for buf := t.appendNewest(nil, after, math.MaxUint64); len(buf) > 0; buf = t.appendNewest(buf[:0], after, buf[len(buf)-1].ID-1) {
			for _, s := range buf {
				if !yield(s) {
					return
				}
			}
		}
	}
}

// appendNewest appends the newest series with an ID in (after, last], up to about a slab of them.
func (t *Table) appendNewest(out []*Series, after, last uint64) []*Series {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, b := range slices.Backward(t.slabs[:t.search(last)]) {
		for _, p := range slices.Backward(b.pages) {
			for id := min(last, p.end()-1); id > after && p.Has(id); id-- {
				if s := p.Series(id); s != nil {
					out = append(out, s)
				}
			}
			if p.first <= after || len(out) >= slabSize {
				return out
			}
		}
	}
	return out
}

// HasIdle reports whether the newest sample of any series is older than before. Safe for concurrent
// use.
func (t *Table) HasIdle(before int64) bool {
	t.mu.RLock()
	slabs := t.slabs
	t.mu.RUnlock()
	return slices.ContainsFunc(slabs, func(b *slab) bool {
		t.mu.RLock()
		defer t.mu.RUnlock()
		for i, s := range &b.rows.series {
			if s != nil && b.lastT[i].Load() < before {
				return true
			}
		}
		return false
	})
}

// changedRows returns the elements of rows that other does not have in the same place. Shared rows
// are immutable (see slab.mutableRows), so equal pointers mean equal content.
func changedRows(rows, other []*Rows) (out []*Rows) {
	for i, r := range rows {
		if i >= len(other) || other[i] != r {
			out = append(out, r)
		}
	}
	return out
}

// rowCursor iterates over the series of shared rows.
type rowCursor struct {
	rest []*Rows
	slot int
}

// next returns the next series, or nil at the end.
func (c *rowCursor) next() (s *Series) {
	for s == nil && len(c.rest) > 0 {
		s = c.rest[0].series[c.slot]
		if c.slot++; c.slot == slabSize {
			c.rest, c.slot = c.rest[1:], 0
		}
	}
	return s
}

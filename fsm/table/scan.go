// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import (
	"iter"
	"maps"
	"slices"
)

// Newest yields the series with an ID above after, newest first. It does not hold a lock while it
// yields, and may miss concurrent changes. Safe for concurrent use.
func (t *Table) Newest(after uint64) iter.Seq[*Series] {
	return func(yield func(*Series) bool) {
		var buf []*Series
		for _, number := range slices.Backward(t.pagesFrom(after >> pageBits)) {
			buf = t.appendPage(buf[:0], number, after)
			for _, s := range slices.Backward(buf) {
				if !yield(s) {
					return
				}
			}
		}
	}
}

// pagesFrom returns the numbers of the pages from first on, in ascending order.
func (t *Table) pagesFrom(first uint64) []uint64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.lastID>>pageBits == first {
		return []uint64{first}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t.pages)), func(n uint64) bool { return n < first })
}

// appendPage appends the series of a page that have an ID above after.
func (t *Table) appendPage(out []*Series, number, after uint64) []*Series {
	t.mu.RLock()
	defer t.mu.RUnlock()
	p := t.pages[number]
	if p == nil {
		return out
	}
	for id := max(after+1, number<<pageBits); id <= t.lastID && p.Has(id); id++ {
		if s := p.Series(id); s != nil {
			out = append(out, s)
		}
	}
	return out
}

// HasIdle reports whether the newest sample of any series is older than before. Safe for concurrent
// use.
func (t *Table) HasIdle(before int64) bool {
	for _, number := range t.pagesFrom(0) {
		if t.pageHasIdle(number, before) {
			return true
		}
	}
	return false
}

func (t *Table) pageHasIdle(number uint64, before int64) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if p := t.pages[number]; p != nil {
		for i, s := range &p.rows.series {
			if s != nil && p.lastT[i].Load() < before {
				return true
			}
		}
	}
	return false
}

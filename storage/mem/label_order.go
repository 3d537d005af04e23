// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import (
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/util/ordered"
)

// extendOrder returns the numbers below n, sorted. order holds those below len(order), sorted.
func extendOrder(order []uint32, n int, compare func(a, b uint32) int) []uint32 {
	fresh := make([]uint32, n-len(order))
	for i := range fresh {
		fresh[i] = uint32(len(order) + i)
	}
	slices.SortFunc(fresh, compare)
	if len(order) == 0 {
		return fresh
	}
	return ordered.Insert(append(make([]uint32, 0, n), order...), fresh, compare)
}

// invert returns the inverse of a permutation.
func invert(permutation []uint32) []uint32 {
	inverse := make([]uint32, len(permutation))
	for i, k := range permutation {
		inverse[k] = uint32(i)
	}
	return inverse
}

// valueOrder returns the values of a label, and their positions in sorted order. The caller must
// modify neither. Only the values that were added since the last call are sorted.
func (t *Table) valueOrder(name string) (texts []string, order []uint32) {
	p := t.index()
	p.mu.Lock()
	v := p.names[name]
	if v != nil {
		texts, order = v.Strings(), v.order
	}
	p.mu.Unlock()
	if len(order) == len(texts) {
		return texts, order
	}
	order = extendOrder(order, len(texts), func(a, b uint32) int { return strings.Compare(texts[a], texts[b]) })
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(order) > len(v.order) {
		t.size.index.Add(4 * int64(len(order)-len(v.order)))
		v.order = order
	}
	return texts, order
}

// seriesOrder returns ref-1 of all series in label order.
func (t *Table) seriesOrder() []uint32 {
	ranks, cached := t.ranks(), t.byRank.Load()
	var old []uint32
	if cached != nil {
		old = *cached
	}
	if len(old) >= len(ranks) {
		return old
	}
	order := invert(ranks)
	if t.byRank.CompareAndSwap(cached, &order) {
		t.size.index.Add(4 * int64(len(order)-len(old)))
	}
	return order
}

const (
	// fewPostings are sorted at once, which does not need the order of all series.
	fewPostings = 256
	// postingsPerMismatch is the number of postings that cost as much to sort as testing one series.
	postingsPerMismatch = 8
)

// LazilySortedPostings is like SortedPostings for a caller that stops early. p must be the postings
// of ms.
func (x indexReader) LazilySortedPostings(p index.Postings, ms []*labels.Matcher) index.Postings {
	l := &lazilySorted{reader: x, matchers: ms, unread: p}
	if l.readPostings(fewPostings); l.sorted != nil {
		return l.sorted
	}
	l.order = x.seriesOrder()
	l.sets = x.labelSets()
	return l
}

// lazilySorted tests all series in label order, which is fast if many of them match. For each one
// that does not match it reads a few postings, and it switches to those once it has them all. So it
// costs at most about twice as much as the better of the two methods.
type lazilySorted struct {
	reader   indexReader
	matchers labels.Selector
	sets     labelSets
	order    []uint32 // The series that have not been tested, as ref-1.
	at       storage.SeriesRef

	unread index.Postings
	read   []storage.SeriesRef
	sorted index.Postings // The series after at. Nil until unread is exhausted.
}

func (l *lazilySorted) readPostings(n int) {
	for ; n > 0 && l.unread.Next(); n-- {
		l.read = append(l.read, l.unread.At())
	}
	if n == 0 {
		return
	}
	if l.at != 0 {
		ranks := l.reader.ranks()
		l.read = slices.DeleteFunc(l.read, func(ref storage.SeriesRef) bool { return ranks[ref-1] <= ranks[l.at-1] })
	}
	l.sorted = l.reader.SortedPostings(index.NewListPostings(l.read))
	if err := l.unread.Err(); err != nil {
		l.sorted = index.ErrPostings(err)
	}
}

// Next implements index.Postings.
func (l *lazilySorted) Next() bool {
	for l.sorted == nil && len(l.order) > 0 {
		i := int(l.order[0])
		l.order = l.order[1:]
		if l.matchers.Matches(l.sets.at(i)) {
			l.at = storage.SeriesRef(i + 1)
			return true
		}
		l.readPostings(postingsPerMismatch)
	}
	if l.sorted == nil || !l.sorted.Next() {
		return false
	}
	l.at = l.sorted.At()
	return true
}

// Seek implements index.Postings.
func (l *lazilySorted) Seek(ref storage.SeriesRef) bool {
	for l.at < ref {
		if !l.Next() {
			return false
		}
	}
	return true
}

// At implements index.Postings.
func (l *lazilySorted) At() storage.SeriesRef { return l.at }

// Err implements index.Postings.
func (l *lazilySorted) Err() error { return l.unread.Err() }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math/bits"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// extendOrder returns the numbers below n, sorted. order holds those below len(order), sorted.
func extendOrder(order []uint32, n int, sort func([]uint32), compare func(a, b uint32) int) []uint32 {
	fresh := make([]uint32, n-len(order))
	for i := range fresh {
		fresh[i] = uint32(len(order) + i)
	}
	sort(fresh)
	if len(order) == 0 {
		return fresh
	}
	return seriesutil.Insert(append(make([]uint32, 0, n), order...), fresh, compare)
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
	compare := func(a, b uint32) int { return strings.Compare(texts[a], texts[b]) }
	order = extendOrder(order, len(texts), func(fresh []uint32) { slices.SortFunc(fresh, compare) }, compare)
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(order) > len(v.order) {
		t.size.index.Add(4 * int64(len(order)-len(v.order)))
		v.order = order
	}
	return texts, order
}

// seriesOrder returns the result of ranks and its inverse, which is ref-1 of all series in label
// order.
func (t *Table) seriesOrder() (ranks, order []uint32) {
	cached := t.byRank.Load()
	var old []uint32
	if cached != nil {
		old = *cached
	}
	ranks = t.ranks()
	if len(old) == len(ranks) {
		return ranks, old
	}
	inverse := invert(ranks)
	if t.byRank.CompareAndSwap(cached, &inverse) {
		t.size.index.Add(4 * int64(len(inverse)-len(old)))
	}
	return ranks, inverse
}

const (
	// fewPostings are sorted at once, which does not need the order of all series.
	fewPostings = 256
	// postingsPerMismatch is the number of postings that cost as much to read as testing one series.
	postingsPerMismatch = 32
)

// LazilySortedPostings is like SortedPostings for a caller that stops early. p must be the postings
// of ms.
func (x indexReader) LazilySortedPostings(p index.Postings, ms []*labels.Matcher) index.Postings {
	first := make([]storage.SeriesRef, 0, fewPostings)
	for len(first) < fewPostings && p.Next() {
		first = append(first, p.At())
	}
	if err := p.Err(); err != nil {
		return index.ErrPostings(err)
	}
	if len(first) < fewPostings {
		return x.SortedPostings(index.NewListPostings(first))
	}
	l := &lazilySorted{matchers: ms, postings: p}
	l.ranks, l.order = x.seriesOrder()
	l.sets, l.marked = x.labelSets(), make([]uint64, len(l.ranks)/64+1)
	for _, ref := range first {
		l.mark(ref)
	}
	return l
}

// lazilySorted tests all series in label order, which is fast if most of them match. For each one
// that does not match it reads a few postings, and it relies on those once it has them all. So it
// costs at most about twice as much as the better of the two methods.
type lazilySorted struct {
	matchers     labels.Selector
	sets         labelSets
	ranks, order []uint32 // See seriesOrder.
	next         int      // The first rank that has not been visited.
	at           storage.SeriesRef

	postings index.Postings
	marked   []uint64 // A bitmap of the ranks of the postings that have been read.
	complete bool     // Whether all postings have been read.
}

func (l *lazilySorted) mark(ref storage.SeriesRef) {
	rank := l.ranks[ref-1]
	l.marked[rank/64] |= 1 << (rank % 64)
}

func (l *lazilySorted) readPostings() {
	for range postingsPerMismatch {
		if !l.postings.Next() {
			l.complete = true
			return
		}
		l.mark(l.postings.At())
	}
}

// Next implements index.Postings.
func (l *lazilySorted) Next() bool {
	for l.next < len(l.order) {
		i, marks := l.order[l.next], l.marked[l.next/64]>>(l.next%64)
		switch {
		case marks&1 != 0, !l.complete && l.matchers.Matches(l.sets.at(int(i))):
			l.at = storage.SeriesRef(i + 1)
			l.next++
			return true
		case l.complete:
			l.next += min(bits.TrailingZeros64(marks), 64-l.next%64)
		default:
			l.readPostings()
			l.next++
		}
	}
	return false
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
func (l *lazilySorted) Err() error { return l.postings.Err() }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// mergeSet merges the series of several sources in label order. Its work for a series depends on
// the sources that have the series, because the others wait in a queue. Sources that have the same
// series, which is the common case, bypass the queue.
type mergeSet struct {
	to      *trimSet
	current []*sourceSet // The sets that are at the current series, sorted by loadOrder.
	waiting setQueue     // The sets that are at a later series.
	parts   []part       // Reused for each series under seriesutil.SinglePass, and otherwise nil.
	cur     storage.Series
	err     error
}

// mergeSets makes the union of sets the input of to, and returns to.
func mergeSets(to *trimSet, sets []*sourceSet) storage.SeriesSet {
	if len(sets) == 1 {
		to.SeriesSet = sets[0]
		return to
	}
	for i, s := range sets {
		s.position = i
	}
	if to.newest {
		slices.SortStableFunc(sets, func(a, b *sourceSet) int { return cmp.Compare(b.lastTime(), a.lastTime()) })
	}
	for i, s := range sets {
		s.loadOrder = i
	}
	to.SeriesSet = &mergeSet{to: to, current: sets}
	return to
}

func (s *sourceSet) lastTime() int64 {
	if s.source == nil { // The selection failed.
		return math.MinInt64
	}
	return s.source.MaxTime
}

// Next implements storage.SeriesSet.
func (m *mergeSet) Next() bool {
	for m.err == nil {
		m.advanceCurrent()
		m.takeWaiting()
		if m.err != nil || len(m.current) == 0 {
			return false
		}
		if m.mergeCurrent() {
			return true
		}
	}
	return false
}

// advanceCurrent moves each current set to its next series. Only the sets with the least labels
// stay current.
func (m *mergeSet) advanceCurrent() {
	n := 0
	for _, s := range m.current {
		if !s.advance() {
			if m.err = s.Err(); m.err != nil {
				return
			}
			continue
		}
		if n > 0 {
			switch order := compare(s.key, m.current[0].key); {
			case order > 0:
				m.waiting.add(s)
				continue
			case order < 0:
				m.waiting.add(m.current[:n]...)
				n = 0
			}
		}
		m.current[n] = s
		n++
	}
	m.current = m.current[:n]
}

// takeWaiting makes the waiting sets current that have the least labels of all sets.
func (m *mergeSet) takeWaiting() {
	taken := false
	for len(m.waiting) > 0 {
		if len(m.current) > 0 {
			order := compare(m.waiting.least().key, m.current[0].key)
			if order > 0 {
				break
			}
			if order < 0 {
				m.waiting.add(m.current...)
				m.current = m.current[:0]
			}
		}
		m.current, taken = append(m.current, m.waiting.pop()), true
	}
	if taken {
		slices.SortFunc(m.current, func(a, b *sourceSet) int { return a.loadOrder - b.loadOrder })
	}
}

// mergeCurrent sets m.cur to the merge of the series of the current sets. It returns false on
// error, or if none of them has samples in the range.
func (m *mergeSet) mergeCurrent() bool {
	// Allocated on the stack, where storing pointers needs no GC write barrier.
	all := make([]*series, 0, 8)
	var ls labels.Labels
	for _, s := range m.current {
		if len(all) > 0 && m.to.newest && all[0].surelyAfter(s.source.MaxTime, m.to) {
			continue
		}
		if x := s.load(); x != nil {
			all = append(all, x)
		} else if m.err = cmp.Or(m.err, s.err); m.err != nil {
			return false
		}
		if !s.keyIsScratch {
			ls = s.key
		}
	}
	if len(all) == 0 {
		return false
	}
	if ls.IsEmpty() {
		ls = m.current[0].labels()
	}
	m.cur = m.merge(ls, all)
	return true
}

// compare is labels.Compare with a fast path for equal label sets.
func compare(a, b labels.Labels) int {
	if labels.Equal(a, b) {
		return 0
	}
	return labels.Compare(a, b)
}

// At implements storage.SeriesSet.
func (m *mergeSet) At() storage.Series { return m.cur }

// Err implements storage.SeriesSet.
func (m *mergeSet) Err() error { return m.err }

// Warnings implements storage.SeriesSet.
func (*mergeSet) Warnings() annotations.Annotations { return nil }

// merge merges the copies of one series from several sources.
func (m *mergeSet) merge(ls labels.Labels, all []*series) storage.Series {
	out := all[0]
	out.labels = ls
	if len(all) == 1 {
		return out
	}
	parts := slices.Grow(m.parts[:0], len(all))[:len(all)]
	if m.current[0].reused != nil {
		m.parts = parts
	}
	for i, s := range all {
		parts[i] = s.parts[0]
	}
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.mint, b.mint) })
	for i := range parts[1:] {
		if parts[i+1].mint <= parts[i].maxt {
			return newOverlappingSeries(ls, parts)
		}
	}
	out.parts = parts
	return out
}

// setQueue is a priority queue of sets, sorted by the labels of their current series in descending
// order. It needs half as many comparisons as a heap, and those cost far more than moving pointers.
type setQueue []*sourceSet

func (q *setQueue) least() *sourceSet { return (*q)[len(*q)-1] }

func (q *setQueue) pop() *sourceSet {
	s := q.least()
	*q = (*q)[:len(*q)-1]
	return s
}

// add inserts sets that are all at the same series.
func (q *setQueue) add(sets ...*sourceSet) {
	key := sets[0].key
	at := sort.Search(len(*q), func(i int) bool { return labels.Compare((*q)[i].key, key) < 0 })
	*q = slices.Insert(*q, at, sets...)
}

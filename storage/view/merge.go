// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package view

import (
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// mergeSet merges the series of several sources in label order. It is optimized for the common case
// that a series is in all sources, with consecutive time ranges.
type mergeSet struct {
	to   *trimSet
	sets []*sourceSet // The sets that are not exhausted yet.
	cur  storage.Series
	err  error
}

// mergeSets makes the union of sets the input of to, and returns to.
func mergeSets(to *trimSet, sets []*sourceSet) storage.SeriesSet {
	if len(sets) == 1 {
		to.SeriesSet = sets[0]
		return to
	}
	m := &mergeSet{to: to, sets: sets}
	to.SeriesSet = m
	for _, s := range sets {
		s.merging = true // Makes the first advance move s to its first series.
	}
	if to.newest {
		slices.SortStableFunc(m.sets, func(a, b *sourceSet) int { return cmp.Compare(b.lastTime(), a.lastTime()) })
	}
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
	for m.advance() {
		least := m.sets[0]
		least.merging = true
		for i, s := range m.sets[1:] {
			order := compare(s.key, least.key)
			if s.merging = order <= 0; order < 0 {
				least = s
				for _, before := range m.sets[:i+1] {
					before.merging = false
				}
			}
		}
		if m.mergeCurrent(least) {
			return true
		}
	}
	return false
}

// advance moves on each set whose current series was consumed, and reports whether any series
// remain.
func (m *mergeSet) advance() bool {
	for i := 0; i < len(m.sets) && m.err == nil; i++ {
		if s := m.sets[i]; s.merging && !s.advance() {
			m.err, m.sets = s.Err(), slices.Delete(m.sets, i, i+1)
			i--
		}
	}
	return m.err == nil && len(m.sets) > 0
}

// mergeCurrent sets m.cur to the merge of the current series of all sets that have the same labels
// as least. It returns false on error, or if none of them has samples in the range.
func (m *mergeSet) mergeCurrent(least *sourceSet) bool {
	// Allocated on the stack, where storing pointers needs no GC write barrier.
	all := make([]*series, 0, 8)
	var ls labels.Labels
	for _, s := range m.sets {
		if !s.merging || len(all) > 0 && m.to.newest && all[0].surelyAfter(s.source.MaxTime, m.to) {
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
		ls = least.labels()
	}
	for _, x := range all {
		x.labels = ls
	}
	m.cur = merge(all, least.reused)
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

// merge merges the copies of one series from several sources. At equal timestamps, the source with
// the lower rank wins.
func merge(all []*series, reused *reusedSeries) storage.Series {
	if out := concat(all, reused); out != nil {
		return out
	}
	rank := func(s *series) uint64 { return s.parts[0].source.Rank }
	slices.SortStableFunc(all, func(a, b *series) int { return cmp.Compare(rank(a), rank(b)) })
	n := 1
	for n < len(all) && rank(all[n]) == rank(all[0]) {
		n++
	}
	var out storage.Series = concat(all[:n], reused)
	if out == (*series)(nil) {
		same := make([]storage.Series, n)
		for i, s := range all[:n] {
			same[i] = s
		}
		out = storage.ChainedSeriesMerge(same...)
	}
	for _, s := range all[n:] {
		out = Overlay(out, s)
	}
	return out
}

// concat concatenates the copies of one series in time order. It returns nil if any of them
// overlap. reused may be nil.
func concat(all []*series, reused *reusedSeries) *series {
	if len(all) == 1 {
		return all[0]
	}
	var out *series
	if reused != nil {
		out = &reused.joined
	} else {
		out = &series{}
	}
	parts := slices.Grow(out.parts[:0], len(all))
	for _, s := range all {
		parts = append(parts, s.parts...)
	}
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.mint, b.mint) })
	for i := range parts[1:] {
		if parts[i+1].mint <= parts[i].maxt {
			return nil
		}
	}
	out.labels, out.parts, out.trim = all[0].labels, parts, noTrim
	return out
}

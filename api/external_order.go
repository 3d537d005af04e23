// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// Clients expect series to be unique and sorted by labels. Adding external labels breaks both
// properties: a series moves to a new position, and may become identical to a series that already
// had the label. To restore the order, series are grouped by which external labels they lack. Each
// group is selected separately and stays almost sorted, and the groups are then merged. The result
// is streamed, because it may not fit in memory.

// seriesGroup selects the series that lack the same set of external labels.
type seriesGroup struct {
	matchers []*labels.Matcher
	missing  labels.Labels
}

// groups splits the series selected by matchers in two for each external label that also occurs in
// stored series. Usually none does, so there is a single group.
func (v externalView) groups(ctx context.Context, q storage.LabelQuerier, matchers []*labels.Matcher) ([]seriesGroup, error) {
	if !v.add || v.external.IsEmpty() {
		return []seriesGroup{{matchers: matchers}}, nil
	}
	names, _, err := q.LabelNames(ctx, nil)
	if err != nil {
		return nil, err
	}
	stored := map[string]bool{}
	for _, name := range names {
		stored[name] = true
	}
	groups := []seriesGroup{{matchers: slices.Clip(matchers)}}
	v.external.Range(func(l labels.Label) {
		var next []seriesGroup
		for _, g := range groups {
			lacks := seriesGroup{g.matchers, labels.NewBuilder(g.missing).Set(l.Name, l.Value).Labels()}
			if stored[l.Name] {
				lacks.matchers = append(slices.Clip(g.matchers), labels.MustNewMatcher(labels.MatchEqual, l.Name, ""))
				has := append(slices.Clip(g.matchers), labels.MustNewMatcher(labels.MatchNotEqual, l.Name, ""))
				next = append(next, seriesGroup{has, g.missing})
			}
			next = append(next, lacks)
		}
		groups = next
	})
	return groups, nil
}

// labeledSet adds the missing external labels to the series of a group and keeps them sorted. The
// order changes only if the labels of one series are a prefix of the next one's: {a} sorts before
// {a, b}, but {a, x} sorts after {a, b, x}. Such a series is deferred on the pending stack.
type labeledSet[S storage.Labels] struct {
	readbudget.SeriesSet[S]
	missing    labels.Labels
	withLabels func(S, labels.Labels) S // returns a copy of the series with other labels

	pending   []S
	peeked    bool // The current series of the underlying set is not yet in pending.
	exhausted bool
	cur       S
}

// withMissing returns a labeledSet, or set itself if no label is missing.
func withMissing[S storage.Labels](set readbudget.SeriesSet[S], missing labels.Labels, withLabels func(S, labels.Labels) S) readbudget.SeriesSet[S] {
	if missing.IsEmpty() {
		return set
	}
	return &labeledSet[S]{SeriesSet: set, missing: missing, withLabels: withLabels}
}

// Next implements storage.SeriesSet and storage.ChunkSeriesSet.
func (s *labeledSet[S]) Next() bool {
	for {
		if !s.peeked && !s.exhausted {
			s.peeked = s.SeriesSet.Next()
			s.exhausted = !s.peeked
		}
		if n := len(s.pending); n > 0 && (s.exhausted || !s.sortsAfter(s.pending[n-1].Labels(), s.SeriesSet.At().Labels())) {
			s.cur, s.pending = s.pending[n-1], s.pending[:n-1]
			return true
		}
		if s.exhausted {
			return false
		}
		s.pending, s.peeked = append(s.pending, s.SeriesSet.At()), false
	}
}

// sortsAfter reports whether ls sorts after next once both have the missing labels.
func (s *labeledSet[S]) sortsAfter(ls, next labels.Labels) bool {
	last, more := "", ""
	same := true
	own := make([]labels.Label, 0, 32) // Stays on the stack.
	ls.Range(func(l labels.Label) { own, last = append(own, l), l.Name })
	i := 0
	next.Range(func(l labels.Label) {
		switch {
		case i < len(own):
			same = same && own[i] == l
		case i == len(own):
			more = l.Name
		}
		i++
	})
	if !same || i <= len(own) {
		return false
	}
	tail := "" // first missing label that sorts after all labels in ls
	s.missing.Range(func(l labels.Label) {
		if tail == "" && l.Name > last {
			tail = l.Name
		}
	})
	return tail != "" && more < tail
}

// At implements storage.SeriesSet and storage.ChunkSeriesSet.
func (s *labeledSet[S]) At() S {
	b := labels.NewBuilder(s.cur.Labels())
	s.missing.Range(func(l labels.Label) { b.Set(l.Name, l.Value) })
	return s.withLabels(s.cur, b.Labels())
}

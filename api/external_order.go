// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/admission"
)

// Readers want series in the order of their labels, and each once. External labels change both: a series without one gets a place among those
// that have it, and may become one of them. So series that lack the same external labels are read apart, which leaves each part almost in
// order, and the parts are merged. Nothing is collected: an answer may be larger than the memory.

// viewPart is the series that lack the same external labels.
type viewPart struct {
	matchers []*labels.Matcher
	missing  labels.Labels
}

// parts are two for each external label that some stored series has, of those that match. Mostly none has any.
func (v outside) parts(ctx context.Context, q storage.LabelQuerier, matchers []*labels.Matcher) ([]viewPart, error) {
	if !v.add {
		return []viewPart{{matchers: matchers}}, nil
	}
	names, _, err := q.LabelNames(ctx, nil)
	if err != nil {
		return nil, err
	}
	stored := map[string]bool{}
	for _, name := range names {
		stored[name] = true
	}
	parts := []viewPart{{matchers: slices.Clip(matchers)}}
	v.external.Range(func(l labels.Label) {
		var next []viewPart
		for _, p := range parts {
			lacks := viewPart{p.matchers, labels.NewBuilder(p.missing).Set(l.Name, l.Value).Labels()}
			if stored[l.Name] {
				lacks.matchers = append(slices.Clip(p.matchers), labels.MustNewMatcher(labels.MatchEqual, l.Name, ""))
				has := append(slices.Clip(p.matchers), labels.MustNewMatcher(labels.MatchNotEqual, l.Name, ""))
				next = append(next, viewPart{has, p.missing})
			}
			next = append(next, lacks)
		}
		parts = next
	})
	return parts, nil
}

// labelledSet gives the series of a part the labels that they lack. Only a series whose labels are the beginning of the next one's may have to come
// later: {a} comes before {a, b}, but {a, b, x} before {a, x}. It waits in held.
type labelledSet[S storage.Labels] struct {
	admission.SeriesSet[S]
	missing labels.Labels
	show    func(S, labels.Labels) S // a series with other labels

	held []S
	next bool // the series of the set has not been looked at
	over bool
	cur  S
}

// Next implements storage.SeriesSet and storage.ChunkSeriesSet.
func (s *labelledSet[S]) Next() bool {
	for {
		if !s.next && !s.over {
			s.next = s.SeriesSet.Next()
			s.over = !s.next
		}
		if n := len(s.held); n > 0 && (s.over || !s.waits(s.held[n-1].Labels(), s.SeriesSet.At().Labels())) {
			s.cur, s.held = s.held[n-1], s.held[:n-1]
			return true
		}
		if s.over {
			return false
		}
		s.held, s.next = append(s.held, s.SeriesSet.At()), false
	}
}

// waits tells whether a series comes after the next one once both have the missing labels.
func (s *labelledSet[S]) waits(ls, next labels.Labels) bool {
	last, more := "", ""
	same := true
	var own []labels.Label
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
	tail := "" // the first of the missing labels that comes after all that the series has
	s.missing.Range(func(l labels.Label) {
		if tail == "" && l.Name > last {
			tail = l.Name
		}
	})
	return tail != "" && more < tail
}

// At implements storage.SeriesSet and storage.ChunkSeriesSet.
func (s *labelledSet[S]) At() S {
	b := labels.NewBuilder(s.cur.Labels())
	s.missing.Range(func(l labels.Label) { b.Set(l.Name, l.Value) })
	return s.show(s.cur, b.Labels())
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"fmt"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// Pair returns the HA deduplication state of s for modification. If its slab has no such state,
// Pair allocates it if make is true and returns nil otherwise. Must be called from the apply
// goroutine.
func (s *Series) Pair(make bool) *dedup.Pair {
	p := s.page.Load()
	switch {
	case p.pairs == nil && !make:
		return nil
	case p.pairs == nil:
		p.pairs = new([slabSize]dedup.Pair)
		p.size.pairSlabs.Add(1)
	}
	return p.Pair(s.ID)
}

// Pair returns the HA deduplication state of a series for modification. The series must be Paired.
func (p *Page) Pair(id uint64) *dedup.Pair {
	if p.pairsShared {
		own := *p.pairs
		p.pairs, p.pairsShared = &own, false
	}
	return &p.pairs[p.slot(id)]
}

// Paired reports whether HA replicas have sent samples of the series.
func (p *Page) Paired(id uint64) bool { return p.pairs != nil && p.pairs[p.slot(id)].Last != 0 }

// ChangePairs calls change on the deduplication state of each Paired series for which concerned
// returns true. Must be called from the apply goroutine.
func (t *Table) ChangePairs(concerned func(labels.Labels, *dedup.Pair) bool, change func(*dedup.Pair)) {
	for _, p := range t.slabs {
		if p.pairs == nil {
			continue
		}
		for i, s := range p.rows.series {
			if s != nil && p.pairs[i].Last != 0 && concerned(s.Labels, &p.pairs[i]) {
				change(s.Pair(true))
			}
		}
	}
}

// ResetPairs restores the HA deduplication state from a snapshot. The series must already be in t.
func (t *Table) ResetPairs(all []snapshot.Pair) error {
	for _, x := range all {
		s := t.ByID(x.ID)
		if s == nil {
			return fmt.Errorf("%w: deduplication state refers to an unknown series", snapshot.ErrUnusable)
		}
		*s.Pair(true) = x.Pair
		t.Senders.MoveSeries(0, x.Holder)
	}
	return nil
}

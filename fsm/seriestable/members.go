// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"fmt"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// This file links the series to Table.Elections. All functions must be called from the apply
// goroutine, which must hold the lock of the tracker unless a function says otherwise.

// memberSlab is the HA deduplication state of the series in a slab.
type memberSlab struct {
	slots [slabSize]dedup.Slot
	all   [slabSize]*dedup.Member
}

// Member returns the HA deduplication state of a series, or nil if it has none. It needs no lock.
func (p *Page) Member(id uint64) *dedup.Member {
	if p.members == nil {
		return nil
	}
	return p.members.all[p.slot(id)]
}

// Slot returns the state of a series for the fast path of HA deduplication, or nil.
func (p *Page) Slot(id uint64) *dedup.Slot {
	if p.members == nil {
		return nil
	}
	return &p.members.slots[p.slot(id)]
}

// Member is like Page.Member.
func (s *Series) Member() *dedup.Member { return s.page.Load().Member(s.ID) }

// Join returns the HA deduplication state of s, and creates it if necessary.
func (t *Table) Join(s *Series) *dedup.Member {
	if m := s.Member(); m != nil {
		return m
	}
	// A standby has sent the series before another writer created it.
	if m := t.Elections.Find(s.Labels); m != nil {
		t.Elections.Remove(m)
	}
	m := t.Elections.Join(s.Labels, s.ID, s.LastT().Load())
	t.Attach(s, m)
	return m
}

// Attach makes m the HA deduplication state of s.
func (t *Table) Attach(s *Series, m *dedup.Member) {
	p := s.page.Load()
	if p.members == nil {
		p.members = new(memberSlab)
		t.size.memberSlabs.Add(1)
	}
	m.Attach(s.ID, p.Slot(s.ID))
	p.members.all[p.slot(s.ID)] = m
}

// Leave discards the HA deduplication state of s, if it has any.
func (t *Table) Leave(s *Series) {
	if m := s.Member(); m != nil {
		t.Senders.MoveSeries(m.Source(), 0)
		t.Elections.Remove(m)
		p := s.page.Load()
		p.members.all[p.slot(s.ID)] = nil
	}
}

// ConvertPairs moves the state of each dedup.Pair into Elections. clock is the newest timestamp in
// the state. It takes the lock itself.
func (t *Table) ConvertPairs(clock int64) {
	t.Elections.Lock()
	defer t.Elections.Unlock()
	for _, p := range t.slabs {
		if p.pairs == nil {
			continue
		}
		for i, s := range p.rows.series {
			if s != nil && p.pairs[i].Last != 0 {
				t.Leave(s)
				t.Elections.Inherit(t.Join(s), &p.pairs[i], clock)
			}
		}
		p.pairs, p.pairsShared = nil, false
		t.size.pairSlabs.Add(-1)
	}
}

// ResetElections restores Elections from a snapshot. The series must already be in t, and no other
// goroutine may use t yet.
func (t *Table) ResetElections(batches [][]byte) error {
	series := func(id uint64) (labels.Labels, bool) {
		if s := t.ByID(id); s != nil {
			return s.Labels, true
		}
		return labels.EmptyLabels(), false
	}
	attach := func(m *dedup.Member) {
		t.Attach(t.ByID(m.ID), m)
		t.Senders.MoveSeries(0, m.Source())
	}
	for _, batch := range batches {
		if err := t.Elections.Decode(batch, series, attach); err != nil {
			return fmt.Errorf("%w: %w", snapshot.ErrUnusable, err)
		}
	}
	return nil
}

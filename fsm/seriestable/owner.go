// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"fmt"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// Owner is the writer of the newest samples of a set of series. See entry.WriteOptions. The table
// only keeps owners that have at least one series.
type Owner struct {
	name   string
	series map[*Series]struct{} // Guarded by Table.mu.
}

// Owner returns the owner with the given name, or a new one if that name has no series yet. It
// returns nil for the empty name. Must be called from the apply goroutine.
func (t *Table) Owner(name string) *Owner {
	if o := t.owners[name]; o != nil || name == "" {
		return o
	}
	return &Owner{name: name, series: map[*Series]struct{}{}}
}

// SetOwner makes o the owner of s. o may be nil. Must be called from the apply goroutine.
func (t *Table) SetOwner(s *Series, o *Owner) {
	old := s.Owner()
	if old == o {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if old != nil {
		delete(old.series, s)
		t.size.owned.Add(-1)
		if len(old.series) == 0 {
			delete(t.owners, old.name)
		}
	}
	p := s.page.Load()
	p.mutableRows().setOwner(p.slot(s.ID), o)
	if o != nil {
		o.series[s] = struct{}{}
		t.size.owned.Add(1)
		t.owners[o.name] = o
	}
}

// Owned returns the labels of the owner's series whose newest sample is older than before, in
// milliseconds. Safe for concurrent use.
func (t *Table) Owned(owner string, before int64) (out []labels.Labels) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if o := t.owners[owner]; o != nil {
		for s := range o.series {
			if s.LastT().Load() < before {
				out = append(out, s.Labels)
			}
		}
	}
	return out
}

// ResetOwners restores the owners from a snapshot. The series must already be in t.
func (t *Table) ResetOwners(owners []snapshot.Owner) error {
	for _, x := range owners {
		o := t.Owner(x.Name)
		for _, id := range x.Series {
			s := t.ByID(id)
			if s == nil || o == nil {
				return fmt.Errorf("%w: owner %q refers to an unknown series", snapshot.ErrUnusable, x.Name)
			}
			t.SetOwner(s, o)
		}
	}
	return nil
}

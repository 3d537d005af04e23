// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/memtable"
)

// Ref caches the position of a series in the active memtable. The caller keeps one Ref per series
// and passes it to every Append. The zero value is an empty cache. Append detects a Ref that points
// into an earlier memtable and updates it.
type Ref struct{ gen, ref uint32 }

// ForgetRefs declares that the caller has discarded the Refs of some series, so a series that is
// already in the active memtable may be appended to with a zero Ref. Must be called from the apply
// goroutine.
func (s *Store) ForgetRefs() { s.active.refsForgotten = true }

// Appender adds samples to the active memtable. The apply goroutine must call Commit or Rollback
// before it calls any other method of the Store.
type Appender struct {
	s *Store
	m *memtableTier
	// next is created for the first sample that falls under one of m's deletes, and receives that
	// sample and all later ones. This is necessary because a sample written after a delete must be
	// visible, even inside the deleted range. Commit makes next the active memtable.
	next  *memtableTier
	times ChangedTimes // Of the appended samples.
}

// Appender returns a new Appender. Only one may be in use at a time. Must be called from the apply
// goroutine.
func (s *Store) Appender() Appender {
	return Appender{s: s, m: s.active}
}

// Append adds a sample. The caller must have checked that the series has no sample at that
// timestamp. The store may modify the sample's histogram, and keeps it until the commit.
func (a *Appender) Append(r *Ref, ls labels.Labels, x Sample) {
	if a.next == nil && a.m.hides(ls, x.T) {
		a.next = a.s.newMemtable()
	}
	m := cmp.Or(a.next, a.m)
	if r.gen != m.gen {
		r.gen, r.ref = m.gen, uint32(m.getOrAddSeries(ls))
	}
	a.times.Add(x.T)
	m.Append(storage.SeriesRef(r.ref), memtable.Sample(x))
}

// Float is a fast path of Append for a float without a start timestamp. If it would need the labels
// of the series, it does nothing and returns false, and the caller must use Append.
func (a *Appender) Float(r Ref, t int64, v float64) bool {
	if r.gen != a.m.gen || a.next != nil || t <= a.m.maxDeletedTime {
		return false
	}
	a.times.Add(t)
	a.m.AppendFloat(storage.SeriesRef(r.ref), t, v)
	return true
}

// Commit makes the samples visible to queries. An error indicates a broken invariant.
func (a *Appender) Commit() error {
	a.s.changes.Begin(a.times.Ranges()...)
	defer a.s.changes.End()
	if a.next == nil {
		return a.m.Commit()
	}
	if err := a.next.Commit(); err != nil {
		return err
	}
	// No query may open between the commit and the rotation, or it would see only the samples of m.
	a.s.mu.Lock()
	defer a.s.mu.Unlock()
	if err := a.m.Commit(); err != nil {
		return err
	}
	a.s.rotateMemtableLocked(a.next)
	return nil
}

// Rollback discards the appended samples.
func (a *Appender) Rollback() {
	a.m.Rollback()
	a.s.ForgetRefs() // Some Refs may now point into a.next, which is discarded.
}

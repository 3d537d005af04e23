// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/storage/mem"
)

// Ref is a series' place in the active memtable. The zero Ref knows nothing.
// It belongs to the caller, who keeps one a series and passes it to each
// Append; a Ref of a former memtable is recognised and renewed.
type Ref struct{ gen, ref uint32 }

// ForgetRefs tells that the caller no longer has the Refs of some series, which may come back with others. Applier only.
func (s *Store) ForgetRefs() { s.active.forgotten = true }

// Appender adds samples to the active memtable. It must end with Commit or
// Rollback before anything else is called by the applier.
type Appender struct {
	s *Store
	m *memtable
	// next takes a sample that a delete hides in m, and all after it: what is written after a delete is visible, also inside
	// its range. It becomes the active memtable with the Commit.
	next *memtable
}

// Appender returns an Appender. Applier only, one at a time.
func (s *Store) Appender() Appender { return Appender{s: s, m: s.active} }

// Append adds a sample that was admitted: its series has no sample at that
// timestamp. Histograms belong to the store from here on.
func (a *Appender) Append(r *Ref, ls labels.Labels, x Sample) {
	if a.next == nil && a.m.hides(ls, x.T) {
		a.next = a.s.newMemtable()
	}
	m := cmp.Or(a.next, a.m)
	if r.gen != m.gen && !(plant.StaleSeriesRef && m.Has(storage.SeriesRef(r.ref))) {
		r.gen, r.ref = m.gen, uint32(m.seriesOf(ls))
	}
	m.Append(storage.SeriesRef(r.ref), mem.Sample(x))
}

// Float is Append for a float without a start timestamp. It returns false, and has done nothing, if it needs the labels of the series.
func (a *Appender) Float(r Ref, t int64, v float64) bool {
	if r.gen != a.m.gen || a.next != nil || t <= a.m.hiddenTo {
		return false
	}
	a.m.AppendFloat(storage.SeriesRef(r.ref), t, v)
	return true
}

// Commit makes the samples visible to queries. An error is a broken invariant.
func (a *Appender) Commit() error {
	if err := a.m.Commit(); err != nil || a.next == nil {
		return err
	}
	if err := a.next.Commit(); err != nil {
		return err
	}
	a.s.swap(a.next)
	return nil
}

// Rollback drops the samples.
func (a *Appender) Rollback() {
	a.m.Rollback()
	a.s.ForgetRefs() // some are of next
}

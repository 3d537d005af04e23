// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Lookup returns the sample of series ls at timestamp t, searching all tiers. A stale marker may be
// returned as a float or as a histogram. If the data is corrupt, the error is a durable.ErrCorrupt.
//
// r is the Ref of the series and may be nil. It speeds up the lookup in the active memtable. Lookup
// is safe for concurrent use, but r must not be modified during the call.
func (s *storeState) Lookup(r *Ref, ls labels.Labels, t int64) (x Sample, found bool, err error) {
	x, _, found, err = s.lookup(r, ls, t, t)
	return x, found, err
}

// Gap remembers a time range in which the series that was looked up last has no samples. A backlog
// has many consecutive samples per series, and each would otherwise need a search of all tiers. The
// zero value is empty.
type Gap struct {
	series    labels.Labels
	after, to int64
}

// gapReach is how far LookupWith looks ahead, in milliseconds.
const gapReach = 3600_000

// LookupWith is like Lookup, but uses and updates g. It may miss samples that were committed after
// the first use of g. ls must not be modified while g is in use.
func (s *storeState) LookupWith(g *Gap, r *Ref, ls labels.Labels, t int64) (x Sample, found bool, err error) {
	if g.after < t && t <= g.to && labels.Equal(g.series, ls) {
		return Sample{}, false, nil
	}
	x, to, found, err := s.lookup(r, ls, t, max(t, t+gapReach))
	*g = Gap{ls, t, to}
	return x, found, err
}

// lookup is Lookup. It also returns a time in [t, maxt] such that the series has no samples after t
// and up to that time.
func (s *storeState) lookup(r *Ref, ls labels.Labels, t, maxt int64) (x Sample, emptyTo int64, found bool, err error) {
	if t < s.cutoff.Load() {
		return Sample{}, t, false, nil
	}
	if v, ok := s.newestFloat(r, t); ok {
		return Sample{T: t, V: v}, t, true, nil
	}
	maxt, inMemtable, inBlock := s.narrow(r, ls, t, maxt)
	if !inMemtable && !inBlock {
		return Sample{}, maxt, false, nil
	}
	_, ts, readers, err := s.openTiersIf(retained, t, maxt, func(x tier) bool {
		if x.m != nil && !inMemtable {
			return false
		}
		if x.mint > t { // It is not searched, so the range must end before it.
			maxt = min(maxt, x.mint-1)
		}
		return x.mint <= t
	})
	for i := len(readers) - 1; i >= 0 && err == nil && !found; i-- { // Newest tier first.
		x, emptyTo, found, err = readers[i].lookup(r.in(ts[i].m), ls, t)
		maxt = min(maxt, emptyTo)
		// Most lookups find nothing, and a tier can have thousands of unresolved deletes.
		if found && hides(ts[i].deletes, ls, t) {
			x, found = Sample{}, false
		}
	}
	_ = closeTiers(ts, readers)
	if err != nil {
		return Sample{}, t, false, fmt.Errorf("look up %s at %d: %w", ls, t, markUnreadable(err))
	}
	return x, maxt, found, nil
}

// newestFloat is a shortcut for the samples of a retried entry. Retries come when the cluster is
// overloaded, so they must not cost more than the first attempt.
func (s *storeState) newestFloat(r *Ref, t int64) (v float64, ok bool) {
	s.mu.RLock()
	m := s.active
	ref := r.in(m)
	usable := ref != 0 && !s.closed && len(m.deletes) == 0
	s.mu.RUnlock()
	if !usable {
		return 0, false
	}
	return m.FloatAt(ref, t)
}

// narrow reports which kinds of tiers may have a sample of series ls at t. It opens no readers, which
// would be most of the cost of a late sample. It also lowers maxt, so that the tiers that it has ruled
// out have no sample of the series after t and up to that time.
func (s *storeState) narrow(r *Ref, ls labels.Labels, t, maxt int64) (emptyTo int64, inMemtable, inBlock bool) {
	s.mu.RLock()
	if s.closed {
		s.mu.RUnlock()
		return maxt, true, true // Opening the tiers reports the error.
	}
	for _, b := range s.blocks {
		if t < b.MinTime() {
			maxt = min(maxt, b.MinTime()-1)
		} else if t < b.MaxTime() {
			inBlock = true
		}
	}
	memtables := append(make([]*memtableTier, 0, 4), s.frozen...) // The capacity keeps it on the stack.
	if s.active != nil {
		memtables = append(memtables, s.active)
	}
	for _, m := range memtables {
		m.acquire()
	}
	s.mu.RUnlock() // The first search by labels builds an index, which must not block others.

	for _, m := range memtables {
		next, err := m.nextTime(r, ls, t)
		m.release()
		if next == t || err != nil {
			inMemtable = true
		} else {
			maxt = min(maxt, next-1)
		}
	}
	return maxt, inMemtable, inBlock
}

// nextTime returns t if series ls has a sample at t, even a deleted one. Otherwise it returns a later
// time before which the series has none.
func (m *memtableTier) nextTime(r *Ref, ls labels.Labels, t int64) (int64, error) {
	switch mint, maxt := m.Bounds(); {
	case t > maxt:
		return math.MaxInt64, nil
	case t < mint:
		return mint, nil
	}
	return m.NextTime(r.in(m), ls, t)
}

// in returns the ref of the series in m, or 0 if r does not point into m. r and m may be nil.
func (r *Ref) in(m *memtableTier) storage.SeriesRef {
	if r == nil || m == nil || m.gen != r.gen {
		return 0
	}
	return storage.SeriesRef(r.ref)
}

// Around returns the timestamps of the last sample of series ls before t and of its first sample at
// or after t, looking at most reach milliseconds in each direction. If there is no such sample,
// before is NoTime and after is math.MaxInt64. Stale markers are ignored, except for one exactly at
// t. Safe for concurrent use.
func (s *storeState) Around(ls labels.Labels, t, reach int64) (before, after int64, err error) {
	before, after = NoTime, math.MaxInt64
	q, err := s.querier(retained, t-reach, t+reach, false)
	if err != nil {
		return before, after, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	var ms []*labels.Matcher
	ls.Range(func(l labels.Label) { ms = append(ms, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value)) })
	set := q.Select(context.Background(), false, nil, ms...)
	for set.Next() {
		if !labels.Equal(set.At().Labels(), ls) {
			continue // A different series with additional labels.
		}
		it := set.At().Iterator(nil)
		for k := it.Next(); k != chunkenc.ValNone && after == math.MaxInt64; k = it.Next() {
			switch at := it.AtT(); {
			case at != t && atStaleMarker(it, k):
			case at < t:
				before = at
			default:
				after = at
			}
		}
		err = errors.Join(err, it.Err())
	}
	if err = errors.Join(err, set.Err()); err != nil {
		err = fmt.Errorf("look up samples of %s around %d: %w", ls, t, markUnreadable(err))
	}
	return before, after, err
}

// atStaleMarker reports whether the iterator's current sample is a stale marker.
func atStaleMarker(it chunkenc.Iterator, k chunkenc.ValueType) bool {
	if k == chunkenc.ValFloat {
		_, v := it.At()
		return value.IsStaleNaN(v)
	}
	_, h := it.AtFloatHistogram(nil)
	return value.IsStaleNaN(h.Sum)
}

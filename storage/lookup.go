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

	"github.com/deucaliondb/deucalion/storage/memtable"
)

// Lookup returns the sample of series ls at timestamp t, searching all tiers. A stale marker may be
// returned as a float or as a histogram. If the data is corrupt, the error is a durable.ErrCorrupt.
//
// r is the Ref of the series and may be nil. It speeds up the lookup in the active memtable. Lookup
// is safe for concurrent use, but r must not be modified during the call.
func (s *storeState) Lookup(r *Ref, ls labels.Labels, t int64) (x Sample, found bool, err error) {
	return s.lookup(&memtable.Gaps{}, r, ls, t)
}

// Gap remembers timestamps at which the series that was looked up last has no samples, for a request
// with many consecutive samples per series. The zero value is empty.
type Gap struct {
	series labels.Labels
	gaps   memtable.Gaps
}

// LookupWith is like Lookup, for a sample of a backlog. One search also rules out the timestamps that
// follow t, and g and the active memtable remember them. It may miss samples that were committed
// after the first use of g, and ls must not be modified while g is in use. Only the apply goroutine
// may pass a Ref.
func (s *storeState) LookupWith(g *Gap, r *Ref, ls labels.Labels, t int64) (x Sample, found bool, err error) {
	s.mu.RLock()
	m := s.active
	s.mu.RUnlock()
	ref := r.in(m)
	if ref != 0 && m.InGaps(ref, t) || g.gaps.Has(t) && labels.Equal(g.series, ls) {
		return Sample{}, false, nil
	}
	isWriter := ref != 0
	if r == nil && m != nil && m.HasGaps() {
		r = &Ref{m.gen, uint32(m.Find(ls))}
		if m.InGaps(r.in(m), t) {
			return Sample{}, false, nil
		}
	}
	*g = Gap{ls, memtable.GapsFrom(t)}
	x, found, err = s.lookup(&g.gaps, r, ls, t)
	if isWriter && g.gaps.Has(t) {
		m.SetGaps(ref, g.gaps)
	}
	return x, found, err
}

// lookup is Lookup. It also removes the timestamps from gaps at which the series may have a sample.
// gaps must be empty or start at t.
func (s *storeState) lookup(gaps *memtable.Gaps, r *Ref, ls labels.Labels, t int64) (x Sample, found bool, err error) {
	if t < s.cutoff.Load() {
		*gaps = memtable.Gaps{}
		return Sample{}, false, nil
	}
	q := searches.Get().(*sampleSearch)
	defer q.release()
	q.ls, q.t, q.gaps = ls, t, *gaps
	err = s.pinTiers(q)
	if err == nil {
		found, err = q.run(r)
	}
	if err != nil {
		*gaps = memtable.Gaps{}
		return Sample{}, false, fmt.Errorf("look up %s at %d: %w", ls, t, markUnreadable(err))
	}
	*gaps = q.gaps
	if !found {
		return Sample{}, false, nil
	}
	return q.sample, true, nil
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

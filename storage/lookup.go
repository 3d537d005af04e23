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

	"github.com/deucaliondb/deucalion/internal/util/durable"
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
	_, ts, readers, err := s.openTiersIf(retained, t, maxt, func(x tier) bool {
		if x.mint > t { // It is not searched, so the range must end before it.
			maxt = min(maxt, x.mint-1)
		}
		return x.mint <= t
	})
	for i := len(readers) - 1; i >= 0 && err == nil && !found; i-- { // Newest tier first.
		if hides(ts[i].deletes, ls, t) {
			maxt = t
			continue
		}
		var known storage.SeriesRef
		if m := ts[i].m; r != nil && m != nil && m.gen == r.gen {
			known = storage.SeriesRef(r.ref)
		}
		x, emptyTo, found, err = readers[i].lookup(known, ls, t)
		maxt = min(maxt, emptyTo)
	}
	_ = closeTiers(ts, readers)
	if err != nil {
		return Sample{}, t, false, fmt.Errorf("look up %s at %d: %w", ls, t, durable.MarkCorruption(s.reportReadError(err)))
	}
	return x, maxt, found, nil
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
		err = fmt.Errorf("look up samples of %s around %d: %w", ls, t, durable.MarkCorruption(err))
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

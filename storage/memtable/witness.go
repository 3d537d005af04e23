// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"runtime"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Witnesses returns a function that returns the newest series with the given value of a label, or 0
// if there is none.
func (x indexReader) Witnesses(name string) func(value string) storage.SeriesRef {
	p := x.index()
	p.mu.Lock()
	v := p.names[name]
	p.mu.Unlock()
	// A caller that skips no value follows v.order, which saves the hash lookups, and lets the next
	// series be loaded into the CPU cache together.
	next, prefetched := 0, 1
	return func(value string) storage.SeriesRef {
		if v == nil {
			return 0
		}
		if next == prefetched {
			x.prefetchWitnesses(v, next)
			prefetched += prefetchSeries
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if next < len(v.order) && v.Strings()[v.order[next]] == value {
			next++
			return storage.SeriesRef(v.postings[v.order[next-1]].last)
		}
		number, ok := v.Find(value)
		if !ok {
			return 0
		}
		return storage.SeriesRef(v.postings[number].last)
	}
}

// prefetchWitnesses loads the witnesses of the values from v.order[first] on into the CPU cache.
func (x indexReader) prefetchWitnesses(v *valueIndex, first int) {
	refs, p := make([]storage.SeriesRef, 0, prefetchSeries), x.index()
	p.mu.Lock()
	for i := first; i < min(first+prefetchSeries, len(v.order)); i++ {
		refs = append(refs, storage.SeriesRef(v.postings[v.order[i]].last))
	}
	p.mu.Unlock()
	x.mu.RLock()
	defer x.mu.RUnlock()
	var sum int64
	for _, ref := range refs {
		s := x.at(ref)
		sum += s.maxt + int64(s.commit)
	}
	runtime.KeepAlive(sum)
}

// ValuePostings implements seriesutil.Prober.
func (x indexReader) ValuePostings(name string) func(value string) index.Postings {
	p := x.index()
	var list deltaPostings
	var single []byte
	return func(value string) index.Postings {
		p.mu.Lock()
		defer p.mu.Unlock()
		v := p.names[name]
		if v == nil {
			return index.EmptyPostings()
		}
		number, ok := v.Find(value)
		switch {
		case !ok:
			list = deltaPostings{}
		case v.postings[number].list == 0:
			single = appendRef(single[:0], 0, v.postings[number].last)
			list = deltaPostings{list: single}
		default:
			list = deltaPostings{list: v.lists[v.postings[number].list-1]}
		}
		return &list
	}
}

// NameCache implements seriesutil.Prober.
func (x indexReader) NameCache() (*seriesutil.NameCache, storage.SeriesRef) {
	all, _ := x.Counts()
	return &x.postings.matchedNames, storage.SeriesRef(all)
}

// SurelyHasSample reports whether the closed range contains one of the timestamps of a series that
// are known without decoding a chunk.
func (x indexReader) SurelyHasSample(ref storage.SeriesRef, mint, maxt int64) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	s := x.at(ref)
	// math.MinInt64 stands for a missing timestamp.
	mint, maxt = max(mint, x.from, math.MinInt64+1), min(maxt, x.to, x.version.maxTime(ref, s))
	within := func(t int64) bool { return mint <= t && t <= maxt }
	// A series that was loaded from a file has no previous timestamp.
	if within(s.maxt) || s.commit > 0 && within(s.prevMaxt) || s.n > 0 && within(s.mint()) {
		return true
	}
	return slices.ContainsFunc(s.extraOrZero().full, func(c chunk) bool { return within(c.mint) || within(c.maxt) })
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// indexReader implements tsdb.IndexReader. Its postings may include series that have no samples in
// the reader's range, or no samples yet.
type indexReader struct {
	*reader
	newest  bool         // See Newest.
	tails   bool         // Whether an open chunk may be cut to a seriesutil.XORTail, which needs buffers.
	buffers *readBuffers // See WithArena. May be nil.
}

var (
	_ seriesutil.ArenaUser    = indexReader{}
	_ seriesutil.LazySorter   = indexReader{}
	_ seriesutil.NewestReader = indexReader{}
	_ seriesutil.Prober       = indexReader{}
)

func (indexReader) Close() error { return nil }

func (x indexReader) Symbols() index.StringIter { return index.NewStringListIter(x.index().symbols()) }

func (x indexReader) Postings(ctx context.Context, name string, values ...string) (index.Postings, error) {
	return x.index().forValues(ctx, name, values...), nil
}

func (x indexReader) PostingsForLabelMatching(ctx context.Context, name string, match func(string) bool) index.Postings {
	return x.index().matching(ctx, name, match)
}

func (x indexReader) PostingsForAllLabelValues(ctx context.Context, name string) index.Postings {
	return x.index().matching(ctx, name, func(string) bool { return true })
}

// errUnsupported is returned for calls that neither package storage nor TSDB's queriers make.
var errUnsupported = errors.New("memtable index does not support label queries by matchers or postings, or sharding")

func (indexReader) ShardedPostings(index.Postings, uint64, uint64) index.Postings {
	return index.ErrPostings(errUnsupported)
}

func (indexReader) LabelNamesFor(context.Context, index.Postings) ([]string, error) {
	return nil, errUnsupported
}

func (x indexReader) LabelValues(_ context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, error) {
	if len(ms) > 0 {
		return nil, errUnsupported
	}
	values, _ := hints.ApplyLimit(x.index().labelValues(name))
	return slices.Clone(values), nil
}

func (x indexReader) SortedLabelValues(_ context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, error) {
	if len(ms) > 0 {
		return nil, errUnsupported
	}
	texts, order := x.valueOrder(name)
	if hints != nil && hints.Limit > 0 {
		order = order[:min(len(order), hints.Limit)]
	}
	values := make([]string, len(order))
	for i, number := range order {
		values[i] = texts[number]
	}
	return values, nil
}

func (x indexReader) LabelNames(_ context.Context, ms ...*labels.Matcher) ([]string, error) {
	if len(ms) > 0 {
		return nil, errUnsupported
	}
	names := x.index().labelNames()
	slices.Sort(names)
	return names, nil
}

// SortedPostings places each series at its rank if the postings contain at least 1/rankedShare of
// all series. It sorts fewer series, because placing takes time proportional to the total number.
const rankedShare = 32

// SortedPostings implements tsdb.IndexReader. The label order of all series is cached, because
// comparing the labels of many series would otherwise dominate each query.
//
// In Prometheus 3.17.0-rc.0, SortedPostings and ShardedPostings take a context, which the callers
// here and in the packages storage and querier must then pass.
func (x indexReader) SortedPostings(p index.Postings) index.Postings {
	all, _ := x.Counts()
	var refs []storage.SeriesRef
	more := p.Next()
	for ; more && len(refs) < all/rankedShare; more = p.Next() {
		refs = seriesutil.Append(x.buffers.arenaOrNil(), refs, p.At())
	}
	if !more {
		x.sortFew(refs, all)
	} else {
		ranks := x.ranks()
		byRank := make([]storage.SeriesRef, len(ranks))
		for _, r := range refs {
			byRank[ranks[r-1]] = r
		}
		for ; more; more = p.Next() {
			byRank[ranks[p.At()-1]] = p.At()
		}
		refs = slices.DeleteFunc(byRank, func(r storage.SeriesRef) bool { return r == 0 })
	}
	if err := p.Err(); err != nil {
		return index.ErrPostings(err)
	}
	return &prefetchingPostings{Postings: index.NewListPostings(refs), table: x.Table, rest: refs}
}

// sortFew sorts refs by labels. It uses the cached ranks if they include all refs, and otherwise
// compares labels. Updating the ranks takes time proportional to the number of all series, so it
// waits until that number of comparisons has been made.
func (t *Table) sortFew(refs []storage.SeriesRef, all int) {
	if len(refs) < 2 {
		return
	}
	var ranks []uint32
	if o := t.order.Load(); o != nil {
		ranks = *o
	}
	if int(slices.Max(refs)) > len(ranks) {
		comparisons := len(refs) * bits.Len(uint(len(refs)))
		if t.unranked.Add(int64(comparisons)) < int64(all) {
			sets := t.labelSets()
			slices.SortFunc(refs, func(a, b storage.SeriesRef) int { return labels.Compare(sets.at(int(a-1)), sets.at(int(b-1))) })
			return
		}
		t.unranked.Store(0)
		ranks = t.ranks()
	}
	for i, r := range refs { // A ref has 32 bits, which leaves room for its rank.
		refs[i] = storage.SeriesRef(ranks[r-1])<<32 | r
	}
	slices.Sort(refs)
	for i, r := range refs {
		refs[i] = storage.SeriesRef(uint32(r))
	}
}

// labelSets gives access to the labels of the first n series. It needs no lock, because pages never
// move and the labels of a series do not change.
type labelSets struct {
	pages []*[pageSize]series
	n     int
	// canceled, if not nil, makes a sort end early with any order once it is set.
	canceled *atomic.Bool
}

func (s labelSets) isCanceled() bool { return s.canceled != nil && s.canceled.Load() }

func (t *Table) labelSets() labelSets {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return labelSets{pages: t.pages, n: t.numSeries()}
}

// at returns the labels of the series with the ref i+1.
func (s labelSets) at(i int) labels.Labels { return s.pages[i>>pageBits][i&(pageSize-1)].labels }

// ContainsSeries reports whether matches returns true for the labels of any series.
func (t *Table) ContainsSeries(matches func(labels.Labels) bool) bool {
	sets := t.labelSets()
	for i := range sets.n {
		if matches(sets.at(i)) {
			return true
		}
	}
	return false
}

// Ordered returns the label sets of all series, sorted.
func (t *Table) Ordered() []labels.Labels {
	ranks := t.ranks()
	all, sets := make([]labels.Labels, len(ranks)), t.labelSets()
	for i, r := range ranks {
		all[r] = sets.at(i)
	}
	return all
}

// ranks returns the position of each series in label order, indexed by ref-1. The result is cached.
// Series added since the last call are sorted and merged into the cached order.
func (t *Table) ranks() []uint32 { return t.ranksUnless(nil) }

// ranksUnless is like ranks, but returns nil soon after canceled is set. canceled may be nil.
func (t *Table) ranksUnless(canceled *atomic.Bool) []uint32 {
	t.ranking.Lock()
	defer t.ranking.Unlock()
	var old []uint32
	if o := t.order.Load(); o != nil {
		old = *o
	}
	sets := t.labelSets()
	if sets.n == len(old) {
		return old
	}
	sets.canceled = canceled
	order := extendOrder(invert(old), sets.n, sets.sort, sets.compare)
	if sets.isCanceled() {
		return nil
	}
	ranks := invert(order)
	t.order.Store(&ranks)
	return ranks
}

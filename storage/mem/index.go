// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"
)

// indexReader implements tsdb.IndexReader. Its postings may include series that have no samples in
// the reader's range, or no samples yet.
type indexReader struct {
	*reader
	newest bool // See Newest.
}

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
	values := slices.Clone(x.index().labelValues(name))
	if hints != nil && hints.Limit > 0 && len(values) > hints.Limit {
		values = values[:hints.Limit]
	}
	return values, nil
}

func (x indexReader) SortedLabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, error) {
	vs, err := x.LabelValues(ctx, name, hints, ms...)
	slices.Sort(vs)
	return vs, err
}

func (x indexReader) LabelNames(_ context.Context, ms ...*labels.Matcher) ([]string, error) {
	if len(ms) > 0 {
		return nil, errUnsupported
	}
	names := x.index().labelNames()
	slices.Sort(names)
	return names, nil
}

// SortedPostings uses the cached ranks if the postings contain at least 1/rankedShare of all
// series. For fewer series it sorts directly, because using the ranks takes time proportional to
// the total number of series.
const rankedShare = 32

// SortedPostings implements tsdb.IndexReader. The label order of all series is cached, because
// comparing the labels of many series would otherwise dominate each query.
func (x indexReader) SortedPostings(p index.Postings) index.Postings {
	refs, err := index.ExpandPostings(p)
	if err != nil {
		return index.ErrPostings(err)
	}
	if all, _ := x.Counts(); len(refs) < all/rankedShare {
		ls := make(map[storage.SeriesRef]labels.Labels, len(refs))
		x.mu.RLock()
		for _, r := range refs {
			ls[r] = x.at(r).labels
		}
		x.mu.RUnlock()
		slices.SortFunc(refs, func(a, b storage.SeriesRef) int { return labels.Compare(ls[a], ls[b]) })
		return index.NewListPostings(refs)
	}
	ranks := x.ranks()
	byRank := make([]storage.SeriesRef, len(ranks))
	for _, r := range refs {
		byRank[ranks[r-1]] = r
	}
	return index.NewListPostings(slices.DeleteFunc(byRank, func(r storage.SeriesRef) bool { return r == 0 }))
}

// Ordered returns the label sets of all series, sorted.
func (t *Table) Ordered() []labels.Labels {
	ranks := t.ranks()
	all := make([]labels.Labels, len(ranks))
	t.mu.RLock()
	defer t.mu.RUnlock()
	for i, r := range ranks {
		all[r] = t.at(storage.SeriesRef(i + 1)).labels
	}
	return all
}

// ranks returns the position of each series in label order, indexed by ref-1. The result is cached.
// Series added since the last call are sorted and merged into the cached order.
func (t *Table) ranks() []uint32 {
	var old []uint32
	if o := t.order.Load(); o != nil {
		old = *o
	}
	t.mu.RLock()
	ls := make([]labels.Labels, t.series)
	if len(ls) > len(old) {
		for i := range ls {
			ls[i] = t.at(storage.SeriesRef(i + 1)).labels
		}
	}
	t.mu.RUnlock()
	if len(ls) == len(old) {
		return old
	}
	sorted, fresh := make([]uint32, len(old)), make([]uint32, len(ls)-len(old))
	for i, r := range old {
		sorted[r] = uint32(i)
	}
	for i := range fresh {
		fresh[i] = uint32(len(old) + i)
	}
	slices.SortFunc(fresh, func(a, b uint32) int { return labels.Compare(ls[a], ls[b]) })
	ranks := make([]uint32, len(ls))
	for rank := range ranks {
		next := &sorted
		if len(sorted) == 0 || len(fresh) > 0 && labels.Compare(ls[fresh[0]], ls[sorted[0]]) < 0 {
			next = &fresh
		}
		ranks[(*next)[0]] = uint32(rank)
		*next = (*next)[1:]
	}
	t.order.Store(&ranks)
	return ranks
}

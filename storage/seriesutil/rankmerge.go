// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// The code in rankmerge*.go merges queriers and series sets in an order of precedence. It replaces
// storage.ChainedSeriesMerge where sources may disagree at a timestamp, because the winner of that
// merge depends on where the iteration began.

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// CombineRanked merges two versions of a series, of which the first takes precedence.
type CombineRanked func(first, second storage.Series) storage.Series

// MergeQueriers returns a querier that merges the given queriers, and closes them when it is
// closed. The versions of a series that several of them have are passed to combine in the order of
// the queriers.
func MergeQueriers(combine CombineRanked, queriers ...storage.Querier) storage.Querier {
	return mappedQuerier{storage.NewMergeQuerier(rankQueriers(queriers), nil, combine.merge), unranked}
}

// MergeSets is like MergeQueriers for sorted series sets.
func MergeSets(combine CombineRanked, sets ...storage.SeriesSet) storage.SeriesSet {
	if len(sets) == 1 {
		return sets[0]
	}
	ranked := make([]storage.SeriesSet, len(sets))
	for rank, s := range sets {
		ranked[rank] = mappedSet[storage.Series]{s, withRank(rank)}
	}
	return mappedSet[storage.Series]{storage.NewMergeSeriesSet(ranked, 0, combine.merge), unranked}
}

func (combine CombineRanked) merge(all ...storage.Series) storage.Series {
	slices.SortFunc(all, func(a, b storage.Series) int { return cmp.Compare(a.(rankedSeries).rank, b.(rankedSeries).rank) })
	return combine.tree(all)
}

// tree combines sorted series as a balanced tree, because a chain would pass each sample through one
// iterator per series.
func (combine CombineRanked) tree(all []storage.Series) storage.Series {
	if len(all) == 1 {
		return unranked(all[0])
	}
	half := (len(all) + 1) / 2
	return combine(combine.tree(all[:half]), combine.tree(all[half:]))
}

func rankQueriers(queriers []storage.Querier) []storage.Querier {
	ranked := make([]storage.Querier, len(queriers))
	for rank, q := range queriers {
		ranked[rank] = mappedQuerier{q, withRank(rank)}
	}
	return ranked
}

func withRank(rank int) func(storage.Series) storage.Series {
	return func(s storage.Series) storage.Series { return rankedSeries{s, rank} }
}

// rankedSeries records which querier a series is from, because Prometheus passes the series to the
// merge function in any order.
type rankedSeries struct {
	storage.Series
	rank int
}

// unranked removes the rank, which would hide the methods that the query fast paths look for.
func unranked(s storage.Series) storage.Series {
	if r, ok := s.(rankedSeries); ok {
		return r.Series
	}
	return s
}

// mappedQuerier applies a function to each series that it selects.
type mappedQuerier struct {
	storage.Querier
	apply func(storage.Series) storage.Series
}

func (q mappedQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return mappedSet[storage.Series]{q.Querier.Select(ctx, sorted, hints, ms...), q.apply}
}

// seriesSet is a storage.SeriesSet or a storage.ChunkSeriesSet.
type seriesSet[S any] interface {
	Next() bool
	At() S
	Err() error
	Warnings() annotations.Annotations
}

type mappedSet[S any] struct {
	seriesSet[S]
	apply func(S) S
}

func (s mappedSet[S]) At() S { return s.apply(s.seriesSet.At()) }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package rankmerge merges queriers in an order of precedence.
package rankmerge

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// Queriers returns a querier that merges the given queriers, and closes them when it is closed.
// The versions of a series that several of them have are passed to combine in the order of the
// queriers.
func Queriers(combine func(first, second storage.Series) storage.Series, queriers ...storage.Querier) storage.Querier {
	ranked := make([]storage.Querier, len(queriers))
	for rank, q := range queriers {
		ranked[rank] = mappedQuerier{q, func(s storage.Series) storage.Series { return rankedSeries{s, rank} }}
	}
	merged := storage.NewMergeQuerier(ranked, nil, func(all ...storage.Series) storage.Series {
		slices.SortFunc(all, func(a, b storage.Series) int { return cmp.Compare(a.(rankedSeries).rank, b.(rankedSeries).rank) })
		series := unranked(all[0])
		for _, s := range all[1:] {
			series = combine(series, unranked(s))
		}
		return series
	})
	return mappedQuerier{merged, unranked}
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
	return mappedSet{q.Querier.Select(ctx, sorted, hints, ms...), q.apply}
}

type mappedSet struct {
	storage.SeriesSet
	apply func(storage.Series) storage.Series
}

func (s mappedSet) At() storage.Series { return s.apply(s.SeriesSet.At()) }

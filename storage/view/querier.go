// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package view

import (
	"context"
	"math"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/hints"
)

// Querier answers from several sources for the closed range [MinTime, MaxTime]. It is a storage.Querier but for Close.
type Querier struct {
	Sources          []*Source
	MinTime, MaxTime int64
	// Exact leaves out series without samples, and shows every stale marker as a float.
	Exact bool
	// Note hears of each error that a read has met, and returns what to tell.
	Note func(error) error
}

// Select is that of storage.Querier. The result is always sorted: the order of
// series refs differs between nodes, and float sums depend on the order.
func (q *Querier) Select(ctx context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	mint, maxt, exact, limit := q.MinTime, q.MaxTime, q.Exact, 0
	if h != nil {
		mint, maxt, exact, limit = max(h.Start, mint), min(h.End, maxt), exact || h.Func == "series", h.Limit
	}
	if len(q.Sources) == 0 || mint > maxt {
		return storage.EmptySeriesSet()
	}
	newest := hints.Newest(ctx) && !exact
	sets := make([]*selected, len(q.Sources))
	end := int64(math.MaxInt64) // to look at the time of each sample takes time, too
	var far sync.WaitGroup
	for i, s := range q.Sources {
		find := func() { sets[i] = s.find(ctx, mint, maxt, newest, ms...) }
		if s.Ahead != nil { // it waits for others
			far.Go(find)
		} else {
			find()
		}
		if exact || s.MaxTime > maxt {
			end = maxt
		}
	}
	far.Wait()
	trimmed := mergeSets(&trimSet{mint: mint, maxt: end, exact: q.Exact, newest: newest, note: q.Note}, sets)
	if !exact && limit == 0 {
		return trimmed
	}
	return NonEmpty(trimmed, limit)
}

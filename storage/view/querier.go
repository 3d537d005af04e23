// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package view implements queries over a set of memtables and blocks. It makes the results
// independent of the physical layout, so that nodes with the same samples return the same results,
// however they have flushed and compacted them.
package view

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/selectopts"
)

// Querier merges several sources for the closed range [MinTime, MaxTime]. It implements all methods
// of storage.Querier except Close.
type Querier struct {
	Sources          []*Source
	MinTime, MaxTime int64
	// Exact omits series without samples and returns every stale marker as a float.
	Exact bool
	// Note is called with every read error, and returns the error to report to the caller. It must
	// be set and must accept a nil error.
	Note func(error) error
}

// resetFunctions are the PromQL functions that look for counter resets.
var resetFunctions = []string{"rate", "increase", "irate", "resets"}

// Select implements storage.Querier. The result is always sorted, because the order of series refs
// differs between nodes and floating-point sums depend on the order.
func (q *Querier) Select(ctx context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	mint, maxt, exact, limit := q.MinTime, q.MaxTime, q.Exact, 0
	if h != nil {
		mint, maxt, limit = max(h.Start, mint), min(h.End, maxt), h.Limit
	}
	if len(q.Sources) == 0 || mint > maxt {
		return storage.EmptySeriesSet()
	}
	if h != nil && h.Func == "series" && (!q.Exact || selectopts.LabelsOnly(ctx)) {
		return q.selectLabels(ctx, mint, maxt, limit, ms)
	}
	newest := selectopts.LatestOnly(ctx) && !exact
	sets := make([]*sourceSet, len(q.Sources))
	// Check each sample against maxt only if necessary, because the check is not free.
	end := int64(math.MaxInt64)
	var remote sync.WaitGroup
	for i, s := range q.Sources {
		find := func() { sets[i] = s.find(ctx, mint, maxt, newest, ms...) }
		if s.Ahead != nil { // The source does remote I/O, so select from it concurrently.
			remote.Go(find)
		} else {
			find()
		}
		if exact || s.MaxTime > maxt {
			end = maxt
		}
	}
	remote.Wait()
	keepsHints := !q.Exact && (selectopts.ResetHints(ctx) || h != nil && h.Range > 0 && slices.Contains(resetFunctions, h.Func))
	trim := &trimSet{mint: mint, maxt: end, exact: q.Exact, newest: newest, keepsHints: keepsHints, onError: q.Note}
	if selectopts.SinglePass(ctx) {
		exact, trim.exact = false, false
		for _, s := range sets {
			s.reused = &series{}
		}
	}
	trimmed := mergeSets(trim, sets)
	if !exact && limit == 0 {
		return trimmed
	}
	return NonEmpty(trimmed, limit)
}

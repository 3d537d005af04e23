// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package querier implements queries over a set of memtables and blocks. It makes the results
// independent of the physical layout, so that nodes with the same samples return the same results,
// however they have flushed and compacted them. It also counts series by metric and label
// (cardinality*.go).
package querier

import (
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/panics"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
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

// selectMode is what the caller of Select needs. It arrives in context values and hints, because
// Prometheus fixes the signature. See seriesutil/selectopts.go.
type selectMode struct {
	labelsOnly bool // No sample is read.
	newestOnly bool // Only the newest sample of each series is read.
	singlePass bool // Each series is read once, before the next, so its memory can be reused.
	exact      bool // Querier.Exact, unless singlePass rules out looking ahead for samples.
	keepsHints bool // Histograms keep their counter reset hints.
}

func (q *Querier) selectModeOf(ctx context.Context, h *storage.SelectHints) selectMode {
	listsSeries := h != nil && h.Func == "series"
	findsResets := h != nil && h.Range > 0 && slices.Contains(resetFunctions, h.Func)
	flags := seriesutil.FlagsOf(ctx)
	singlePass := flags.Has(seriesutil.SinglePass)
	return selectMode{
		labelsOnly: listsSeries && (!q.Exact || flags.Has(seriesutil.LabelsOnly)),
		newestOnly: !q.Exact && flags.Has(seriesutil.LatestOnly),
		singlePass: singlePass,
		exact:      q.Exact && !singlePass,
		keepsHints: !q.Exact && (findsResets || flags.Has(seriesutil.ResetHints)),
	}
}

// Select implements storage.Querier. The result is always sorted, because the order of series refs
// differs between nodes and floating-point sums depend on the order.
func (q *Querier) Select(ctx context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	mint, maxt, limit := q.MinTime, q.MaxTime, 0
	if h != nil {
		mint, maxt, limit = max(h.Start, mint), min(h.End, maxt), h.Limit
	}
	if len(q.Sources) == 0 || mint > maxt {
		return storage.EmptySeriesSet()
	}
	mode := q.selectModeOf(ctx, h)
	if mode.labelsOnly {
		return q.selectLabels(ctx, mint, maxt, limit, ms)
	}
	sets := make([]*sourceSet, len(q.Sources))
	// Check each sample against maxt only if necessary, because the check is not free.
	end := int64(math.MaxInt64)
	var remote panics.Group
	for i, s := range q.Sources {
		find := func() { sets[i] = s.find(ctx, mint, maxt, mode.newestOnly, ms...) }
		if s.Ahead != nil { // The source does remote I/O, so select from it concurrently.
			remote.Go(find)
		} else {
			find()
		}
		if q.Exact || s.MaxTime > maxt {
			end = maxt
		}
	}
	remote.Wait()
	if mode.singlePass {
		for _, s := range sets {
			s.reused = &series{}
		}
	}
	trim := &trimSet{mint: mint, maxt: end, exact: mode.exact, newest: mode.newestOnly, keepsHints: mode.keepsHints, onError: q.Note}
	trimmed := mergeSets(trim, sets)
	if !mode.exact && limit == 0 {
		return trimmed
	}
	return NonEmpty(trimmed, limit)
}

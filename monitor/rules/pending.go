// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Most dependent rules read only the newest values of a few series. They get those from the batch,
// so that the group needs one commit instead of one per level.

// maxPendingSamples limits the results that each later rule searches. For more, a commit is cheaper.
const maxPendingSamples = 256

// readsOnlyNewest reports whether a sample at the evaluation time hides the rest of its series from
// expr.
func readsOnlyNewest(expr parser.Expr) bool {
	only := true
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		switch n := node.(type) {
		case *parser.MatrixSelector, *parser.SubqueryExpr:
			only = false
		case *parser.VectorSelector:
			shifted := n.OriginalOffset != 0 || n.OriginalOffsetExpr != nil || n.Timestamp != nil
			only = only && !shifted && !n.Smoothed && !n.Anchored
		}
		return nil
	})
	return only
}

// withPending returns source, except that each of the float samples replaces its series.
func withPending(source storage.Queryable, pending promql.Vector) storage.Queryable {
	if len(pending) == 0 {
		return source
	}
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := source.Querier(mint, maxt)
		if err != nil {
			return nil, err
		}
		return pendingQuerier{q, pending}, nil
	})
}

type pendingQuerier struct {
	storage.Querier
	pending promql.Vector
}

// Select implements storage.Querier.
func (q pendingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	var matching promql.Vector
	for _, s := range q.pending {
		if labels.Selector(ms).Matches(s.Metric) {
			matching = append(matching, s)
		}
	}
	if len(matching) == 0 {
		return q.Querier.Select(ctx, sorted, h, ms...)
	}
	slices.SortFunc(matching, func(a, b promql.Sample) int { return labels.Compare(a.Metric, b.Metric) })
	return &pendingSet{SeriesSet: q.Querier.Select(ctx, true, h, ms...), pending: matching}
}

// pendingSet merges sorted samples into the sorted set of stored series.
type pendingSet struct {
	storage.SeriesSet
	pending   promql.Vector
	stored    storage.Series // The next stored series, if it has been read.
	exhausted bool           // Whether all stored series have been read.
	current   storage.Series
}

// Next implements storage.SeriesSet.
func (s *pendingSet) Next() bool {
	if s.stored == nil && !s.exhausted {
		s.exhausted = !s.SeriesSet.Next()
		if !s.exhausted {
			s.stored = s.SeriesSet.At()
		}
	}
	if len(s.pending) == 0 || s.stored != nil && labels.Compare(s.stored.Labels(), s.pending[0].Metric) < 0 {
		s.current, s.stored = s.stored, nil
		return s.current != nil
	}
	x := s.pending[0]
	s.pending = s.pending[1:]
	s.current = pendingSeries{promql.NewStorageSeries(promql.Series{Metric: x.Metric, Floats: []promql.FPoint{{T: x.T, F: x.F}}})}
	if s.stored != nil && labels.Equal(s.stored.Labels(), x.Metric) {
		s.stored = nil
	}
	return true
}

// At implements storage.SeriesSet.
func (s *pendingSet) At() storage.Series { return s.current }

type pendingSeries struct{ *promql.StorageSeries }

var _ seriesutil.SharedSeries = pendingSeries{}

// Shared implements seriesutil.SharedSeries.
func (pendingSeries) Shared() {}

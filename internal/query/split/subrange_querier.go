// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// Shared is a series that several goroutines can read concurrently. A query runs in parallel only if
// all of its series implement it.
type Shared interface {
	storage.Series
	// From returns a view of the series without the samples before t.
	From(t int64) storage.Series
}

// allShared reports whether all selected series implement Shared. Series from other sources, such
// as remote read, do not.
func (a *resultQuerier) allShared() bool {
	for _, l := range a.selected {
		for _, s := range l.series {
			if _, ok := s.(Shared); !ok {
				return false
			}
		}
	}
	return true
}

// subrangeQuerier serves the preselected series to the query for one subrange. It returns one list
// per call to Select, because the engine always selects in the same order.
type subrangeQuerier struct {
	storage.Querier
	remaining []seriesList
	first     bool // Whether this is the first subrange, which needs no samples skipped.
}

func (a *resultQuerier) querierFor(r timeRange) *subrangeQuerier {
	return &subrangeQuerier{storage.NoopQuerier(), a.selected, r.start.Equal(a.fullRange.start)}
}

// Select implements storage.Querier.
func (r *subrangeQuerier) Select(_ context.Context, _ bool, h *storage.SelectHints, _ ...*labels.Matcher) storage.SeriesSet {
	s := &listSeriesSet{seriesList: r.remaining[0], at: -1, from: h.Start, first: r.first}
	r.remaining = r.remaining[1:]
	return s
}

// listSeriesSet iterates over a seriesList on behalf of one subrange.
type listSeriesSet struct {
	seriesList
	at    int
	from  int64
	first bool
}

// Next implements storage.SeriesSet.
func (s *listSeriesSet) Next() bool {
	s.at++
	return s.at < len(s.series)
}

// At implements storage.SeriesSet.
func (s *listSeriesSet) At() storage.Series {
	if shared, ok := s.series[s.at].(Shared); ok && !s.first {
		return shared.From(s.from)
	}
	return s.series[s.at]
}

// Err implements storage.SeriesSet.
func (*listSeriesSet) Err() error { return nil }

// Warnings implements storage.SeriesSet.
func (s *listSeriesSet) Warnings() annotations.Annotations { return s.warnings }

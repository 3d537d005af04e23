// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/util/shared"
)

// allShared reports whether all selected series implement shared.Series, which the fast paths need.
// Series from other sources, such as remote read, do not.
func (a *resultQuerier) allShared() bool {
	for _, l := range a.selected {
		for _, s := range l.series {
			if _, ok := s.(shared.Series); !ok {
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
	if x, ok := s.series[s.at].(shared.Series); ok && !s.first {
		return x.From(s.from)
	}
	return s.series[s.at]
}

// Err implements storage.SeriesSet.
func (*listSeriesSet) Err() error { return nil }

// Warnings implements storage.SeriesSet.
func (s *listSeriesSet) Warnings() annotations.Annotations { return s.warnings }

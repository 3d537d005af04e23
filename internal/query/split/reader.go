// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// Shared is a series that several goroutines may read at once.
type Shared interface {
	storage.Series
	// From returns the series without what comes before t.
	From(t int64) storage.Series
}

// shared tells whether several parts may read the series at once. Those of other stores may not.
func (a *answer) shared() bool {
	for _, l := range a.found {
		for _, s := range l.series {
			if _, ok := s.(Shared); !ok {
				return false
			}
		}
	}
	return true
}

// reader gives a part its series, one list after the other, as the engine always selects in the same order.
type reader struct {
	storage.Querier
	left []list
	all  bool // the part begins with the query
}

func (a *answer) reader(of span) storage.Queryable {
	return storage.QueryableFunc(func(int64, int64) (storage.Querier, error) {
		return &reader{storage.NoopQuerier(), a.found, of.start.Equal(a.whole.start)}, nil
	})
}

// Select implements storage.Querier.
func (r *reader) Select(_ context.Context, _ bool, h *storage.SelectHints, _ ...*labels.Matcher) storage.SeriesSet {
	s := &listed{list: r.left[0], at: -1, from: h.Start, all: r.all}
	r.left = r.left[1:]
	return s
}

type listed struct {
	list
	at   int
	from int64
	all  bool
}

// Next implements storage.SeriesSet.
func (s *listed) Next() bool {
	s.at++
	return s.at < len(s.series)
}

// At implements storage.SeriesSet.
func (s *listed) At() storage.Series {
	if s.all {
		return s.series[s.at]
	}
	return s.series[s.at].(Shared).From(s.from)
}

// Err implements storage.SeriesSet.
func (*listed) Err() error { return nil }

// Warnings implements storage.SeriesSet.
func (s *listed) Warnings() annotations.Annotations { return s.warnings }

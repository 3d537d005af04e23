// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"context"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Querier returns f as a querier, whose series can be read in any order and concurrently. Label
// queries are not filtered. The querier takes over f, and closes it.
func (f *Filter) Querier() storage.Querier { return &querier{LabelQuerier: f.local, filter: f} }

type querier struct {
	storage.LabelQuerier
	mu     sync.Mutex // Protects filter.
	filter *Filter
}

func (q *querier) Close() error { return q.filter.Close() }

func (q *querier) Select(ctx context.Context, _ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	q.mu.Lock()
	defer q.mu.Unlock()
	return &sharedSet{q.filter.selectSet(ctx, true, matchers), &q.mu}
}

type sharedSet struct {
	*filteredSet
	mu *sync.Mutex
}

func (s *sharedSet) Next() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.filteredSet.Next()
}

func (s *sharedSet) At() storage.Series {
	s.mu.Lock()
	defer s.mu.Unlock()
	local := s.SeriesSet.At()
	known := s.cursor.find(local.Labels())
	return &storage.SeriesEntry{Lset: local.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.load(local, known, &buffers{})
	}}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/query/rankmerge"
	storageview "github.com/deucaliondb/deucalion/storage/view"
)

// source queries the replicated state. In island mode it also queries the local store, and adds a
// warning to every result.
type source struct {
	storage.SampleAndChunkQueryable // The replicated state.
	island                          *Island
}

// Source returns the storage for queries. In island mode it includes the local store.
func (i *Island) Source() storage.SampleAndChunkQueryable { return source{i.opts.FSM, i} }

func (s source) Querier(mint, maxt int64) (storage.Querier, error) {
	replicated, err := s.SampleAndChunkQueryable.Querier(mint, maxt)
	e := s.island.active.Load()
	if err != nil || e == nil || !e.acquire() {
		return replicated, err
	}
	local, err := e.db.Querier(mint, maxt)
	if err != nil {
		e.release()
		return nil, errors.Join(err, replicated.Close())
	}
	both := rankmerge.Queriers(storageview.Overlay, replicated, local)
	return &querier{both, e.store, errors.New(e.notice())}, nil
}

// querier adds the island mode warning to its results, and keeps the local store open.
type querier struct {
	storage.Querier
	store   *store
	warning error
}

// warn returns others plus the island mode warning.
func (q *querier) warn(others annotations.Annotations) annotations.Annotations {
	all := annotations.New()
	all.Merge(others)
	return all.Add(q.warning)
}

func (q *querier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	return warningSeriesSet{q.Querier.Select(ctx, sorted, hints, matchers...), q}
}

func (q *querier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints,
	matchers ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	values, warnings, err := q.Querier.LabelValues(ctx, name, smallest(hints), matchers...)
	return values, q.warn(warnings), err
}

func (q *querier) LabelNames(ctx context.Context, hints *storage.LabelHints,
	matchers ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	names, warnings, err := q.Querier.LabelNames(ctx, smallest(hints), matchers...)
	return names, q.warn(warnings), err
}

// smallest makes the local store apply a limit as the replicated state does. By default, TSDB keeps
// the values that it has seen first.
func smallest(hints *storage.LabelHints) *storage.LabelHints {
	if hints == nil {
		return nil
	}
	return &storage.LabelHints{Limit: hints.Limit, LimitSmallest: true}
}

func (q *querier) Close() error {
	defer q.store.release()
	return q.Querier.Close()
}

type warningSeriesSet struct {
	storage.SeriesSet
	querier *querier
}

func (w warningSeriesSet) Warnings() annotations.Annotations {
	return w.querier.warn(w.SeriesSet.Warnings())
}

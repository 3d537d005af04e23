// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// Queryable returns a queryable that records each call of Select, for reads that bypass the engine.
func (t *Tracker) Queryable(next storage.SampleAndChunkQueryable) storage.SampleAndChunkQueryable {
	return queryable{next, t}
}

type queryable struct {
	next    storage.SampleAndChunkQueryable
	tracker *Tracker
}

func (s queryable) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := s.next.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return querier[storage.SeriesSet]{q, q.Select, s.tracker, mint}, nil
}

func (s queryable) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := s.next.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return querier[storage.ChunkSeriesSet]{q, q.Select, s.tracker, mint}, nil
}

type querier[Set any] struct {
	storage.LabelQuerier
	next    func(context.Context, bool, *storage.SelectHints, ...*labels.Matcher) Set
	tracker *Tracker
	mint    int64
}

func (q querier[Set]) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) Set {
	q.tracker.RecordSelect(q.mint, hints, ms)
	return q.next(ctx, sorted, hints, ms...)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gaps

// This file reports gaps in the results of queriers, as warnings or as errors.

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Warn returns source with a warning for each gap of ForQueries in the results of its sample
// queriers.
func (l *List) Warn(source storage.SampleAndChunkQueryable) storage.SampleAndChunkQueryable {
	return warningQueryable{source, l}
}

type warningQueryable struct {
	storage.SampleAndChunkQueryable
	list *List
}

// Querier implements storage.Queryable.
func (s warningQueryable) Querier(mint, maxt int64) (storage.Querier, error) {
	q, found, err := Open(s.list, ForQueries, mint, maxt, s.SampleAndChunkQueryable.Querier)
	if err != nil {
		return nil, err
	}
	return seriesutil.WarnQuerier(q, Texts(found)), nil
}

// Refuse returns source for a reader that cannot pass on a warning. A read fails if its range has a
// gap of the given kinds.
func (l *List) Refuse(kinds Kind, source storage.SampleAndChunkQueryable) storage.SampleAndChunkQueryable {
	return refusingQueryable{source, l, kinds}
}

type refusingQueryable struct {
	source storage.SampleAndChunkQueryable
	list   *List
	kinds  Kind
}

// Querier implements storage.Queryable.
func (s refusingQueryable) Querier(mint, maxt int64) (storage.Querier, error) {
	q, found, err := Open(s.list, s.kinds, mint, maxt, s.source.Querier)
	if err != nil || len(found) == 0 {
		return q, err
	}
	return refusingQuerier{refusal{found[0]}}, q.Close()
}

// ChunkQuerier implements storage.ChunkQueryable.
func (s refusingQueryable) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, found, err := Open(s.list, s.kinds, mint, maxt, s.source.ChunkQuerier)
	if err != nil || len(found) == 0 {
		return q, err
	}
	return refusingChunkQuerier{refusal{found[0]}}, q.Close()
}

// refusal is a storage.LabelQuerier whose calls fail. Only a call has the context of the read,
// through which the error gets its HTTP status.
type refusal struct{ gap Gap }

func (r refusal) abort(ctx context.Context) error {
	temporary := r.gap.Closing || r.gap.Kind == Unlisted
	return readbudget.AbortIncomplete(ctx, errors.New(r.gap.Text), temporary)
}

func (r refusal) LabelValues(ctx context.Context, _ string, _ *storage.LabelHints, _ ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return nil, nil, r.abort(ctx)
}

func (r refusal) LabelNames(ctx context.Context, _ *storage.LabelHints, _ ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return nil, nil, r.abort(ctx)
}

func (refusal) Close() error { return nil }

type refusingQuerier struct{ refusal }

func (q refusingQuerier) Select(ctx context.Context, _ bool, _ *storage.SelectHints, _ ...*labels.Matcher) storage.SeriesSet {
	return storage.ErrSeriesSet(q.abort(ctx))
}

type refusingChunkQuerier struct{ refusal }

func (q refusingChunkQuerier) Select(ctx context.Context, _ bool, _ *storage.SelectHints, _ ...*labels.Matcher) storage.ChunkSeriesSet {
	return storage.ErrChunkSeriesSet(q.abort(ctx))
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// Charge wraps q so that each selected series is charged to the Read in the context before the
// caller receives it.
func (b *Budget) Charge(q storage.SampleAndChunkQueryable, perSeries Footprint) storage.SampleAndChunkQueryable {
	return &queryable{q, perSeries}
}

type queryable struct {
	storage.SampleAndChunkQueryable
	perSeries Footprint
}

func (q *queryable) Querier(mint, maxt int64) (storage.Querier, error) {
	inner, err := q.SampleAndChunkQueryable.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return &querier{labelQuerier{inner, q}, inner}, nil
}

func (q *queryable) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	inner, err := q.SampleAndChunkQueryable.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return &chunkQuerier{labelQuerier{inner, q}, inner}, nil
}

type querier struct {
	labelQuerier
	series storage.Querier
}

func (q *querier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	set, r := q.series.Select(ctx, sorted, h, ms...), FromContext(ctx)
	perSeries, overridden := ctx.Value(footprintKey{}).(Footprint)
	if !overridden {
		perSeries = q.parent.perSeries
	}
	if r == nil || perSeries == (Footprint{}) {
		return set
	}
	return &meteredSet[storage.Series]{SeriesSet: set, meter: Meter{Footprint: perSeries, ctx: ctx, read: r}}
}

type footprintKey struct{}

// WithFootprint returns a context for a Select call whose series have the footprint f, instead of
// the one that was passed to Charge.
func WithFootprint(ctx context.Context, f Footprint) context.Context {
	return context.WithValue(ctx, footprintKey{}, f)
}

type chunkQuerier struct {
	labelQuerier
	series storage.ChunkQuerier
}

func (q *chunkQuerier) Select(
	ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher,
) storage.ChunkSeriesSet {
	set := q.series.Select(ctx, sorted, hints, ms...)
	r := FromContext(ctx)
	if r == nil {
		return set
	}
	return &meteredSet[storage.ChunkSeries]{SeriesSet: set, meter: Meter{Footprint: q.parent.perSeries, ctx: ctx, read: r}}
}

// SeriesSet is a storage.SeriesSet or a storage.ChunkSeriesSet.
type SeriesSet[S storage.Labels] interface {
	Next() bool
	At() S
	Err() error
	Warnings() annotations.Annotations
}

// meteredSet reserves memory for each series as the caller iterates.
type meteredSet[S storage.Labels] struct {
	SeriesSet[S]
	meter   Meter
	current S
	err     error
}

func (s *meteredSet[S]) Next() bool {
	if s.err != nil {
		return false
	}
	if !s.SeriesSet.Next() {
		s.err = s.meter.flush()
		s.meter.read.ReleaseTurn()
		return false
	}
	s.current = s.SeriesSet.At()
	s.err = s.meter.add(s.current)
	return s.err == nil
}

func (s *meteredSet[S]) At() S { return s.current }

func (s *meteredSet[S]) Err() error {
	if s.err != nil {
		return s.err
	}
	return s.SeriesSet.Err()
}

const (
	labelValueOverhead = 48 // bytes to look up and send a label value, excluding its text
	labelValueCopies   = 3  // copies of the text: as stored, as JSON, and while the JSON buffer grows
)

// LabelBytes returns the memory needed to look up and send label names or values.
func LabelBytes(all []string) (bytes int64) {
	for _, s := range all {
		bytes += labelValueOverhead + labelValueCopies*int64(len(s))
	}
	return bytes
}

// labelQuerier keeps memory reserved for the label names and values that it returns, and releases
// the rest of the memory that the storage has reserved to find them.
type labelQuerier struct {
	storage.LabelQuerier
	parent *queryable
}

func (q *labelQuerier) LabelValues(
	ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	return q.list(ctx, func() ([]string, annotations.Annotations, error) {
		return q.LabelQuerier.LabelValues(ctx, name, hints, ms...)
	})
}

func (q *labelQuerier) LabelNames(
	ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	return q.list(ctx, func() ([]string, annotations.Annotations, error) { return q.LabelQuerier.LabelNames(ctx, hints, ms...) })
}

func (q *labelQuerier) list(
	ctx context.Context, get func() ([]string, annotations.Annotations, error),
) ([]string, annotations.Annotations, error) {
	r := FromContext(ctx)
	if r == nil {
		return get()
	}
	before := r.Reserved()
	found, warnings, err := get()
	if err != nil {
		return nil, warnings, err
	}
	return found, warnings, r.Resize(ctx, before+LabelBytes(found))
}

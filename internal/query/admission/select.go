// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/query/hints"
)

// Charge returns q with an account: what is selected with the context of a read is charged to that, before its reader has it. PromQL queries
// know themselves what they keep, see Engine.
func (b *Budget) Charge(q storage.SampleAndChunkQueryable, keeps Keeps) storage.SampleAndChunkQueryable {
	return &queryable{q, b, keeps}
}

type queryable struct {
	storage.SampleAndChunkQueryable
	budget *Budget
	keeps  Keeps
}

func (q *queryable) Querier(mint, maxt int64) (storage.Querier, error) {
	inner, err := q.SampleAndChunkQueryable.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return &querier{labelQuerier: labelQuerier{inner, q}, series: inner}, nil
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
	series  storage.Querier
	waiting []*gathered // sets of a PromQL query that nobody has asked for a series yet
}

func (q *querier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	r := from(ctx)
	if r == nil {
		return q.series.Select(ctx, sorted, h, ms...)
	}
	of := ctx
	if r.plan.newest(h) {
		of = hints.WithNewest(ctx)
	}
	set := q.series.Select(of, sorted, h, ms...)
	m := meter{Keeps: q.of.keeps, ctx: ctx, read: r}
	if r.plan != nil {
		m.Keeps = r.plan.keeps(h)
		m.points = m.steps * m.point
	}
	if r.plan == nil || r.plan.selects == 1 {
		return &charged[storage.Series]{SeriesSet: set, meter: m}
	}
	g := &gathered{SeriesSet: set, by: q, meter: m, next: -1}
	q.waiting = append(q.waiting, g)
	return g
}

type chunkQuerier struct {
	labelQuerier
	series storage.ChunkQuerier
}

func (q *chunkQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	set := q.series.Select(ctx, sorted, hints, ms...)
	r := from(ctx)
	if r == nil {
		return set
	}
	return &charged[storage.ChunkSeries]{SeriesSet: set, meter: meter{Keeps: q.of.keeps, ctx: ctx, read: r}}
}

// SeriesSet is storage.SeriesSet or storage.ChunkSeriesSet.
type SeriesSet[S storage.Labels] interface {
	Next() bool
	At() S
	Err() error
	Warnings() annotations.Annotations
}

// charged is a set whose reader pays series by series.
type charged[S storage.Labels] struct {
	SeriesSet[S]
	meter   meter
	current S
	err     error
}

func (s *charged[S]) Next() bool {
	if s.err != nil {
		return false
	}
	if !s.SeriesSet.Next() {
		s.err = s.meter.pay()
		s.meter.read.leaveTurn()
		return false
	}
	s.current = s.SeriesSet.At()
	s.err = s.meter.add(s.current)
	return s.err == nil
}

func (s *charged[S]) At() S { return s.current }

func (s *charged[S]) Err() error {
	if s.err != nil {
		return s.err
	}
	return s.SeriesSet.Err()
}

// gathered is a set of a PromQL query with several. Before the query gets its first series, all series of all its selectors are there and
// paid for, with what it is going to make of them. So it waits before it has taken much, and never again.
type gathered struct {
	storage.SeriesSet
	by     *querier
	meter  meter
	series []storage.Series
	next   int
	err    error
}

func (q *querier) gather() {
	sets := q.waiting
	q.waiting = nil
	var err error
	for _, s := range sets {
		for err == nil && s.SeriesSet.Next() {
			s.series = append(s.series, s.SeriesSet.At())
			err = s.meter.add(s.series[len(s.series)-1])
		}
		if err == nil {
			err = s.meter.pay()
		}
	}
	for _, s := range sets {
		s.meter.read.leaveTurn()
		if s.err = err; err != nil {
			s.series = nil
		}
	}
}

func (s *gathered) Next() bool {
	if len(s.by.waiting) > 0 {
		s.by.gather()
	}
	s.next++
	return s.next < len(s.series)
}

func (s *gathered) At() storage.Series { return s.series[s.next] }

func (s *gathered) Err() error {
	if s.err != nil {
		return s.err
	}
	return s.SeriesSet.Err()
}

const (
	listedValue = 48 // what finding and sending a label value takes beside its text
	listedText  = 3  // times its text: stored, as JSON, and while the JSON grows
)

// labelQuerier charges for names and values of labels. The storage returns them all at once: there may be as many as series.
type labelQuerier struct {
	storage.LabelQuerier
	of *queryable
}

func (q *labelQuerier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.list(ctx, func() ([]string, annotations.Annotations, error) {
		return q.LabelQuerier.LabelValues(ctx, name, hints, ms...)
	})
}

func (q *labelQuerier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.list(ctx, func() ([]string, annotations.Annotations, error) { return q.LabelQuerier.LabelNames(ctx, hints, ms...) })
}

func (q *labelQuerier) list(ctx context.Context, get func() ([]string, annotations.Annotations, error)) ([]string, annotations.Annotations, error) {
	r := from(ctx)
	if r == nil {
		return get()
	}
	before := r.holds()
	if err := r.take(ctx, listedValue*q.of.budget.opts.Series()); err != nil {
		return nil, nil, err
	}
	found, warnings, err := get()
	if err != nil {
		return nil, warnings, err
	}
	after := before
	for _, s := range found {
		after += listedValue + listedText*int64(len(s))
	}
	return found, warnings, r.settle(ctx, after)
}

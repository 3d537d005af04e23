// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/admission"
)

// labelsView selects stored series by the labels that a reader outside sees: a series without one of the external labels
// is shown with it.
type labelsView struct {
	storage.SampleAndChunkQueryable
	external func() labels.Labels
	add      bool // the external labels to what is selected; else the reader does it
}

func (a *API) externalLabels() labels.Labels {
	return a.cfg.PrometheusConfig().GlobalConfig.ExternalLabels
}

func (v labelsView) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := v.SampleAndChunkQueryable.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return viewQuerier{q, outside{v.external(), v.add}}, nil
}

func (v labelsView) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := v.SampleAndChunkQueryable.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return viewChunkQuerier{q, outside{v.external(), v.add}}, nil
}

type outside struct {
	external labels.Labels
	add      bool
}

type viewQuerier struct {
	storage.Querier
	outside
}

func (q viewQuerier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	stored, shown := splitMatchers(ms, q.external)
	parts, err := q.parts(ctx, q.Querier, stored)
	if err != nil {
		return storage.ErrSeriesSet(err)
	}
	var sets []storage.SeriesSet
	show := func(s storage.Series, ls labels.Labels) storage.Series {
		return &storage.SeriesEntry{Lset: ls, SampleIteratorFn: s.Iterator}
	}
	for _, p := range parts {
		found := &viewSet[storage.Series]{q.Querier.Select(ctx, true, hints, p.matchers...), q.outside, shown}
		sets = append(sets, &labelledSet[storage.Series]{SeriesSet: found, missing: p.missing, show: show})
	}
	return storage.NewMergeSeriesSet(sets, 0, storage.ChainedSeriesMerge)
}

type viewChunkQuerier struct {
	storage.ChunkQuerier
	outside
}

func (q viewChunkQuerier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	stored, shown := splitMatchers(ms, q.external)
	parts, err := q.parts(ctx, q.ChunkQuerier, stored)
	if err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	var sets []storage.ChunkSeriesSet
	show := func(s storage.ChunkSeries, ls labels.Labels) storage.ChunkSeries {
		return &storage.ChunkSeriesEntry{Lset: ls, ChunkIteratorFn: s.Iterator}
	}
	for _, p := range parts {
		found := &viewSet[storage.ChunkSeries]{q.ChunkQuerier.Select(ctx, true, hints, p.matchers...), q.outside, shown}
		sets = append(sets, &labelledSet[storage.ChunkSeries]{SeriesSet: found, missing: p.missing, show: show})
	}
	return storage.NewMergeChunkSeriesSet(sets, 0, storage.NewCompactingChunkSeriesMerger(storage.ChainedSeriesMerge))
}

// splitMatchers returns what the storage can tell of ms, and those that are left for the series that it finds.
func splitMatchers(ms []*labels.Matcher, external labels.Labels) (stored, shown []*labels.Matcher) {
	for _, m := range ms {
		value := external.Get(m.Name)
		switch {
		case value == "":
			stored = append(stored, m)
		case m.Matches(value): // so do series without the label
			stored = append(stored, labels.MustNewMatcher(labels.MatchRegexp, m.Name, ".*"))
			shown = append(shown, m)
		default:
			stored = append(stored, m, labels.MustNewMatcher(labels.MatchNotEqual, m.Name, ""))
		}
	}
	return stored, shown
}

type viewSet[S storage.Labels] struct {
	admission.SeriesSet[S]
	outside
	matchers []*labels.Matcher
}

func (s *viewSet[S]) Next() bool {
next:
	for s.SeriesSet.Next() {
		for _, m := range s.matchers {
			value := s.SeriesSet.At().Labels().Get(m.Name)
			if value == "" {
				value = s.external.Get(m.Name)
			}
			if !m.Matches(value) {
				continue next
			}
		}
		return true
	}
	return false
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// externalLabelsQueryable matches series as external clients see them: a series that lacks an
// external label is treated as if it had that label.
type externalLabelsQueryable struct {
	storage.SampleAndChunkQueryable
	external func() labels.Labels
	add      bool // add the external labels to the results; if false, the caller adds them
}

func (a *API) externalLabels() labels.Labels {
	return a.cfg.PrometheusConfig().GlobalConfig.ExternalLabels
}

func (v externalLabelsQueryable) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := v.SampleAndChunkQueryable.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return viewQuerier{q, externalView{v.external(), v.add}}, nil
}

func (v externalLabelsQueryable) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := v.SampleAndChunkQueryable.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return viewChunkQuerier{q, externalView{v.external(), v.add}}, nil
}

type externalView struct {
	external labels.Labels
	add      bool
}

type viewQuerier struct {
	storage.Querier
	externalView
}

func (q viewQuerier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	stored, filters := splitMatchers(ms, q.external)
	groups, err := q.groups(ctx, q.Querier, stored)
	if err != nil {
		return storage.ErrSeriesSet(err)
	}
	var sets []storage.SeriesSet
	withLabels := func(s storage.Series, ls labels.Labels) storage.Series {
		return &storage.SeriesEntry{Lset: ls, SampleIteratorFn: s.Iterator}
	}
	for _, g := range groups {
		found := &filteredSet[storage.Series]{q.Querier.Select(ctx, true, hints, g.matchers...), q.externalView, filters}
		sets = append(sets, withMissing(found, g.missing, withLabels))
	}
	return seriesutil.MergeSets(querier.Overlay, sets...)
}

type viewChunkQuerier struct {
	storage.ChunkQuerier
	externalView
}

func (q viewChunkQuerier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	stored, filters := splitMatchers(ms, q.external)
	groups, err := q.groups(ctx, q.ChunkQuerier, stored)
	if err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	var sets []storage.ChunkSeriesSet
	withLabels := func(s storage.ChunkSeries, ls labels.Labels) storage.ChunkSeries {
		return &storage.ChunkSeriesEntry{Lset: ls, ChunkIteratorFn: s.Iterator}
	}
	for _, g := range groups {
		found := &filteredSet[storage.ChunkSeries]{q.ChunkQuerier.Select(ctx, true, hints, g.matchers...), q.externalView, filters}
		sets = append(sets, withMissing(found, g.missing, withLabels))
	}
	return seriesutil.MergeChunkSets(querier.Overlay, sets...)
}

// splitMatchers splits ms into the matchers to pass to the storage, and the matchers to apply to
// its results after adding the external labels.
func splitMatchers(ms []*labels.Matcher, external labels.Labels) (stored, filters []*labels.Matcher) {
	for _, m := range ms {
		value := external.Get(m.Name)
		switch {
		case value == "":
			stored = append(stored, m)
		case m.Matches(value): // Series without the label match too.
			stored = append(stored, labels.MustNewMatcher(labels.MatchRegexp, m.Name, ".*"))
			filters = append(filters, m)
		default:
			stored = append(stored, m, labels.MustNewMatcher(labels.MatchNotEqual, m.Name, ""))
		}
	}
	return stored, filters
}

type filteredSet[S storage.Labels] struct {
	readbudget.SeriesSet[S]
	externalView
	matchers []*labels.Matcher
}

func (s *filteredSet[S]) Next() bool {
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

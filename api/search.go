// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"net/http"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/targets"
	"github.com/deucaliondb/deucalion/fsm"
)

// SearchOptions configures Prometheus's experimental /api/v1/search/* endpoints.
type SearchOptions struct {
	Enable bool
	// MaxLimit is the largest limit that a request may specify. 0 allows any limit.
	MaxLimit int
}

// searchable wraps a storage so that its queriers implement storage.Searcher.
type searchable struct {
	storage.SampleAndChunkQueryable
}

func (s searchable) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := s.SampleAndChunkQueryable.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return searcher{q}, nil
}

// CostSamplingQueryable implements storage.CostSamplingQueryable. Series are read lazily, so the
// cost of a query can be estimated from a few of them.
func (s searchable) CostSamplingQueryable() (storage.SampleAndChunkQueryable, bool) {
	return s.SampleAndChunkQueryable, true
}

type searcher struct{ storage.Querier }

var _ storage.Searcher = searcher{}

func (s searcher) SearchLabelNames(ctx context.Context, hints *storage.SearchHints, matchers ...*labels.Matcher) storage.SearchResultSet {
	names, warnings, err := s.LabelNames(ctx, searchLimit(hints), matchers...)
	results := applySearchHints(ctx, names, hints)
	return storage.NewSearchResultSetFromSliceAndError(results, warnings, cmp.Or(err, context.Cause(ctx)))
}

func (s searcher) SearchLabelValues(
	ctx context.Context, name string, hints *storage.SearchHints, matchers ...*labels.Matcher,
) storage.SearchResultSet {
	values, warnings, err := s.LabelValues(ctx, name, searchLimit(hints), matchers...)
	results := applySearchHints(ctx, values, hints)
	return storage.NewSearchResultSetFromSliceAndError(results, warnings, cmp.Or(err, context.Cause(ctx)))
}

// applySearchHints filters and orders values. The result is incomplete if ctx is done.
func applySearchHints(ctx context.Context, values []string, hints *storage.SearchHints) []storage.SearchResult {
	if hints == nil || hints.Filter == nil {
		return storage.ApplySearchHints(values, hints)
	}
	own := *hints
	own.Filter = cancelableFilter{hints.Filter, ctx}
	return storage.ApplySearchHints(values, &own)
}

// cancelableFilter accepts nothing once ctx is done, because a fuzzy search can take minutes.
type cancelableFilter struct {
	storage.Filter
	ctx context.Context
}

func (f cancelableFilter) Accept(value string) (accepted bool, score float64) {
	if f.ctx.Err() != nil {
		return false, 0
	}
	return f.Filter.Accept(value)
}

// searchLimit returns the limit for the storage. A search that filters or reorders needs all values.
func searchLimit(h *storage.SearchHints) *storage.LabelHints {
	if h == nil || h.Filter != nil || h.OrderBy != storage.OrderByValueAsc {
		return &storage.LabelHints{}
	}
	return &storage.LabelHints{Limit: h.Limit, LimitSmallest: true}
}

// metricSearchKey is the context key that marks a search for metric names.
type metricSearchKey struct{}

func markSearch(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		next(w, r.WithContext(context.WithValue(r.Context(), metricSearchKey{}, true)))
	}
}

// targetsFor returns the targets for Prometheus's handlers. The search for metric names uses
// targets only for their metadata. Because each node has different targets, it gets the replicated
// metadata instead, like /api/v1/metadata.
func (a *API) targetsFor(ctx context.Context) v1.TargetRetriever {
	batch, isBatch := targets.FromContext(ctx)
	if isBatch {
		return batch
	}
	if ctx.Value(metricSearchKey{}) == nil {
		return a.cfg.Scraping
	}
	return replicatedMetadata{TargetRetriever: a.cfg.Scraping, fsm: a.cfg.FSM}
}

// replicatedMetadata presents the replicated metadata as a single target. It implements only the
// methods that the search calls.
type replicatedMetadata struct {
	v1.TargetRetriever
	scrape.MetricMetadataStore
	fsm *fsm.FSM
}

func (m replicatedMetadata) TargetsActive() map[string][]*scrape.Target {
	t := scrape.NewTarget(labels.EmptyLabels(), nil, nil, nil)
	t.SetMetadataStore(m)
	return map[string][]*scrape.Target{"": {t}}
}

// maxSearchedMetadata is the number of metadata records above which the search gets only the
// families that currently have series, because it copies them into a map.
const maxSearchedMetadata = 20_000

func (m replicatedMetadata) ListMetadata() (all []scrape.MetricMetadata) {
	isLarge := m.fsm.MetadataCount() > maxSearchedMetadata
	for family, entries := range m.fsm.AllMetadata() {
		if isLarge && !m.fsm.HasSeries(family) {
			continue
		}
		for _, e := range entries {
			all = append(all, scrape.MetricMetadata{MetricFamily: family, Type: e.Type, Help: e.Help, Unit: e.Unit})
		}
	}
	return all
}

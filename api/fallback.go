// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

// A load balancer's fallback and the last pod answer from the local state, although the client has
// not asked for that. In an outage, that state has no new samples of received series. Programs
// ignore the warning, and an autoscaler takes an empty result for zero, so their reads of such
// series fail.

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

// headerShowsWarnings marks the requests of the web UI, which shows the warnings to a person.
const headerShowsWarnings = "X-Deucalion-Shows-Warnings"

// ignoresWarnings reports whether a program may act on the response to r without seeing its
// warnings. Range queries and lookups of labels serve graphs and lists.
func ignoresWarnings(r *http.Request, canWarn bool) bool {
	isInstantQuery := r.URL.Path == "/query" // The prefix has been stripped.
	return !canWarn || isInstantQuery && r.Header.Get(headerShowsWarnings) == ""
}

type fallbackKey struct{}

// withFallback marks the context of a read that must fail if it depends on missed samples.
func withFallback(ctx context.Context) context.Context {
	return context.WithValue(ctx, fallbackKey{}, true)
}

// isImposed reports whether a fallback has chosen the level of r, instead of the client or the
// operator.
func (a *API) isImposed(r *http.Request, level ConsistencyLevel) bool {
	// A balancer that sets headerFallback also sets headerConsistency, so its client's value is
	// unknown.
	hasOwnHeader := r.Header.Get(headerConsistency) != "" && r.Header.Get(headerFallback) == ""
	clientChose := hasOwnHeader || httpapi.Form(r).Get(paramConsistency) != ""
	return level == Local && a.cfg.Reads.Level != Local && !clientChose
}

// outageWarning returns the warning of a node that is an island or is not up to date, or "".
func (a *API) outageWarning() string { return cmp.Or(a.cfg.Status.Island(), a.stalenessWarning()) }

// missedError is the error of a read that depends on samples which this node has missed.
type missedError struct {
	node     string
	selector labels.Selector
}

func (e missedError) Error() string {
	return fmt.Sprintf("%s depends on series from remote write or OTLP, which node %s does not receive during an outage; "+
		"use consistency=local to read the incomplete data", &parser.VectorSelector{LabelMatchers: e.selector}, e.node)
}

// Unwrap gives the error the status 503, in this package's handlers and in Prometheus's. It has no
// Retry-After, because a load balancer would try all nodes, and then respond with a status of its
// own.
func (missedError) Unwrap() error {
	return httpapi.Error{Err: promql.ErrQueryTimeout("waiting for a quorum"), Code: http.StatusServiceUnavailable}
}

// findMissed returns a missedError if a selector depends on samples up to maxt that this node has
// missed.
func (a *API) findMissed(ctx context.Context, selector labels.Selector, maxt int64) error {
	missed, err := a.cfg.Ruler.MissesReceived(ctx, selector, maxt)
	if missed {
		return missedError{a.id, selector}
	}
	return err
}

// guardSources makes the storages in a.cfg fail the reads that would hide a gap from a program.
func (a *API) guardSources() {
	c := &a.cfg
	a.withGaps = c.Exact
	c.Source = fallbackQueryable{c.Source, a}
	c.Exact = fallbackQueryable{c.Gaps.Refuse(gaps.ForPrograms, c.Exact), a}
	c.Recent = fallbackQueryable{c.Gaps.Refuse(gaps.ForPrograms, c.Recent), a}
}

// fallbackQueryable fails each Select with a context from withFallback that depends on missed
// samples.
type fallbackQueryable struct {
	source storage.SampleAndChunkQueryable
	api    *API
}

// check is called for each Select of a querier that ends at maxt.
func (s fallbackQueryable) check(ctx context.Context, maxt int64, hints *storage.SelectHints, ms []*labels.Matcher) error {
	if ctx.Value(fallbackKey{}) == nil {
		return nil
	}
	if hints != nil {
		maxt = hints.End
	}
	return s.api.findMissed(ctx, ms, maxt)
}

// Querier implements storage.Queryable.
func (s fallbackQueryable) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := s.source.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return fallbackQuerier{q, s, maxt}, nil
}

// ChunkQuerier implements storage.ChunkQueryable.
func (s fallbackQueryable) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := s.source.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return fallbackChunkQuerier{q, s, maxt}, nil
}

type fallbackQuerier struct {
	storage.Querier
	queryable fallbackQueryable
	maxt      int64
}

func (q fallbackQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	if err := q.queryable.check(ctx, q.maxt, hints, ms); err != nil {
		return storage.ErrSeriesSet(err)
	}
	return q.Querier.Select(ctx, sorted, hints, ms...)
}

type fallbackChunkQuerier struct {
	storage.ChunkQuerier
	queryable fallbackQueryable
	maxt      int64
}

func (q fallbackChunkQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	if err := q.queryable.check(ctx, q.maxt, hints, ms); err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	return q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
}

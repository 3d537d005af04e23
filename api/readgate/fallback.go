// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readgate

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

// WithFallback marks the context of a read that must fail if it depends on missed samples.
func WithFallback(ctx context.Context) context.Context {
	return context.WithValue(ctx, fallbackKey{}, true)
}

// IsImposed reports whether a fallback has chosen the level of r, instead of the client or the
// operator.
func (g *Gate) IsImposed(r *http.Request, level Level) bool {
	// A balancer that sets headerFallback also sets HeaderConsistency, so its client's value is
	// unknown.
	hasOwnHeader := r.Header.Get(HeaderConsistency) != "" && r.Header.Get(headerFallback) == ""
	clientChose := hasOwnHeader || httpapi.Form(r).Get(paramConsistency) != ""
	return level == Local && g.cfg.Level != Local && !clientChose
}

// OutageWarning returns the warning of a node that is an island or is not up to date, or "".
func (g *Gate) OutageWarning() string { return cmp.Or(g.cfg.Island(), g.StalenessWarning()) }

// MissedError is the error of a read that depends on samples which this node has missed.
type MissedError struct {
	node     string
	selector labels.Selector
}

// Error implements error.
func (e MissedError) Error() string {
	return fmt.Sprintf("%s depends on series from remote write or OTLP, which node %s does not receive during an outage; "+
		"use consistency=local to read the incomplete data", &parser.VectorSelector{LabelMatchers: e.selector}, e.node)
}

// Unwrap gives the error the status 503, in our handlers and in Prometheus's. It has no
// Retry-After, because a load balancer would try all nodes, and then respond with a status of its
// own.
func (MissedError) Unwrap() error {
	return httpapi.Error{Err: promql.ErrQueryTimeout("waiting for a quorum"), Code: http.StatusServiceUnavailable}
}

// FindMissed returns a MissedError if a selector depends on samples up to maxt that this node has
// missed.
func (g *Gate) FindMissed(ctx context.Context, selector labels.Selector, maxt int64) error {
	missed, err := g.cfg.Ruler.MissesReceived(ctx, selector, maxt)
	if missed {
		return MissedError{g.id, selector}
	}
	return err
}

// Guard returns source with the check of FindMissed in each Select whose context is from
// WithFallback.
func (g *Gate) Guard(source storage.SampleAndChunkQueryable) storage.SampleAndChunkQueryable {
	return fallbackQueryable{source, g}
}

// fallbackQueryable fails each Select with a context from WithFallback that depends on missed
// samples.
type fallbackQueryable struct {
	source storage.SampleAndChunkQueryable
	gate   *Gate
}

// check is called for each Select of a querier that ends at maxt.
func (s fallbackQueryable) check(ctx context.Context, maxt int64, hints *storage.SelectHints, ms []*labels.Matcher) error {
	if ctx.Value(fallbackKey{}) == nil {
		return nil
	}
	if hints != nil {
		maxt = hints.End
	}
	return s.gate.FindMissed(ctx, ms, maxt)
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

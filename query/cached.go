// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/query/eval"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// This file connects a plan to the result cache. The query still passes through Prometheus's engine
// and opens a querier for its whole range, so that its queueing, timeout, log entry and view of the
// storage are those of an uncached query.

// cachedPlan is the state of a plan that uses the result cache.
type cachedPlan struct {
	*CacheLookup
	// independent is set if the value at a step depends on the range only through the order of series.
	independent bool
	reordered   bool // see aggregatesReordered
	// untracked is set if the query reads samples whose changes the cache would not notice.
	untracked bool
}

// maxCachedTime keeps the arithmetic on times and steps from overflowing. It is in the year 2109.
const maxCachedTime = 1 << 42

// cacheRequest returns the request for the result cache, unless the query must bypass it.
func (q *query) cacheRequest(ctx context.Context) (r CacheRequest, ok bool) {
	s, e := q.Statement().(*parser.EvalStmt), q.engine
	if e.opts.Cache == nil || !cacheable(ctx) || e.engineOpts.EnableQueryCost || s.Interval <= 0 || s.Interval%time.Millisecond != 0 {
		return r, false
	}
	r.Query, r.Lookback, r.StartTimestamps = q.String(), s.LookbackDelta, q.engineOptions().UseStartTimestamps
	r.Start, r.End, r.Step = s.Start.UnixMilli(), s.End.UnixMilli(), s.Interval.Milliseconds()
	if r.Phase = r.Start % r.Step; hasSubquery(s.Expr) {
		r.SubqueryStep = e.engineOpts.NoStepSubqueryIntervalFn(0)
	}
	if view, ok := q.data.(CacheView); ok {
		r.View = view.Key()
	}
	selectsLater := contains(s.Expr, func(n parser.Node) bool {
		call, ok := n.(*parser.Call)
		return ok && call.Func.Name == "info"
	})
	return r, !selectsLater && 0 <= r.Start && r.Start <= r.End && r.End < maxCachedTime && s.End.Sub(s.Start).Milliseconds() == r.End-r.Start
}

func hasSubquery(e parser.Expr) bool {
	return contains(e, func(n parser.Node) bool { _, ok := n.(*parser.SubqueryExpr); return ok })
}

// startCached takes the place of start. The storage has not been asked for any series yet.
func (p *plan) startCached() {
	c := p.cached
	q := CachedQuery{
		HasSubquery: hasSubquery(p.statement.Expr), MaxSamples: p.engine.engineOpts.MaxSamples, Evaluate: p.evaluateRun,
		Reserve: func(bytes int64) bool { return bytes <= p.read.Available() && readbudget.Reserve(p.ctx, bytes) == nil },
	}
	for _, s := range p.ordered {
		q.Reads = append(q.Reads, storage.ChangeRange{From: s.hints.Start, To: s.hints.End})
		c.untracked = c.untracked || p.isUntracked(s)
	}
	c.reordered = aggregatesReordered(p.statement.Expr)
	reuses := !c.untracked && c.Plan(q)
	c.independent = reuses || p.hasIndependentSteps() // Reuse evaluates steps only if they are independent.
	if !reuses {
		for _, s := range p.ordered {
			p.selectFor(s)
		}
		p.start()
		return
	}
	p.replaced = prompatch.ReplaceExpression(p.Query, func() *promql.Result {
		reserved := p.read.Reserved()
		if result := c.Reuse(q); result != nil {
			p.method = Cached
			return result
		}
		if err := p.read.Resize(p.ctx, reserved); err != nil {
			return &promql.Result{Err: err}
		}
		return p.evaluateRange(storage.ChangeRange{From: c.Start, To: c.End})
	})
}

// isUntracked reports whether s may read samples whose changes the cache would not notice.
func (p *plan) isUntracked(s *selection) bool {
	matchers, canMatch := s.selector.LabelMatchers, true
	if view, ok := p.data.(CacheView); ok {
		matchers, canMatch = view.Selector(matchers)
	}
	return canMatch && p.engine.opts.Cache.Source.Untracked(p.ctx, &s.hints, matchers)
}

// evaluateRange evaluates the steps in r with a plan of their own.
func (p *plan) evaluateRange(r storage.ChangeRange) *promql.Result {
	s := p.statement
	s.Expr, s.Start, s.End = clone(s.Expr), time.UnixMilli(r.From), time.UnixMilli(r.To)
	part := newPlan(p.ctx, p.query, p.read, s)
	defer part.release()
	part.storage, part.cached = p.storage, p.cached
	p.method, p.Stats().Samples.PeakSamples = ByEngine, 0
	for i, x := range part.ordered {
		x.hints = p.ordered[i].hints
		x.hints.Start, x.hints.End = x.hints.Start+r.From-p.cached.Start, x.hints.End+r.To-p.cached.End
		part.selectFor(x)
	}
	if p.err = part.prepare(); p.err != nil {
		return &promql.Result{Err: p.err}
	}
	result := part.evaluate()
	p.order = part.order
	return result
}

// evaluateRun implements CachedQuery.Evaluate.
func (p *plan) evaluateRun(r storage.ChangeRange) (CachePart, bool) {
	reserved := p.read.Reserved()
	result := p.evaluateRange(r)
	if result.Err != nil || !p.isReusable() {
		return CachePart{}, false
	}
	part := p.partOf(result)
	return part, p.read.Resize(p.ctx, reserved+part.Bytes()) == nil
}

// store offers the result of the whole query to the cache.
func (p *plan) store(result *promql.Result) {
	if !p.isReusable() {
		return
	}
	if p.method != Cached && len(p.ordered) > 0 && !p.cached.untracked && (p.method == Streamed || p.cached.Fits(valueBytes(result.Value))) {
		p.cached.Store(p.partOf(result))
	}
}

// isReusable reports whether the key and the samples determine the steps that were evaluated. They
// do not if series were merged, or if a reload has changed the default step of subqueries meanwhile.
func (p *plan) isReusable() bool {
	if view, ok := p.data.(CacheView); ok && view.HasMerged() {
		return false
	}
	return p.cached.SubqueryStep == 0 || p.cached.SubqueryStep == p.engine.engineOpts.NoStepSubqueryIntervalFn(0)
}

// partOf describes the result of the latest evaluation.
func (p *plan) partOf(result *promql.Result) CachePart {
	part := CachePart{Matrix: result.Value.(promql.Matrix), Annotations: result.Warnings, PeakSamples: p.Stats().Samples.PeakSamples}
	part.Combinable, part.Order = p.cached.independent, p.order
	if p.cached.reordered && p.method == ByEngine {
		part.Order = eval.UnknownOrder
	}
	if p.method != Streamed {
		part.Matrix = slices.Clone(part.Matrix) // The engine recycles its points.
		for i := range part.Matrix {
			s := &part.Matrix[i]
			s.Floats, s.Histograms = slices.Clone(s.Floats), slices.Clone(s.Histograms)
			for k, h := range s.Histograms {
				s.Histograms[k].H = h.H.Copy()
			}
		}
	}
	return part
}

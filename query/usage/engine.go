// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/query"
)

// Engine returns an engine that records the selectors of each valid query, even if the query later
// fails. The queries are those of next.
func (t *Tracker) Engine(next promql.QueryEngine) promql.QueryEngine {
	if t == nil {
		return next
	}
	slots, ok := next.(promql.QuerySlotAcquirer)
	if ok {
		return engineWithSlots{engine{next, t}, slots}
	}
	return engine{next, t}
}

// engineWithSlots passes on the optional interface that the query cost API looks for.
type engineWithSlots struct {
	engine
	promql.QuerySlotAcquirer
}

var _ promql.QuerySlotAcquirer = engineWithSlots{}

type engine struct {
	next    promql.QueryEngine
	tracker *Tracker
}

func (e engine) NewInstantQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, at time.Time) (promql.Query, error) {
	q, err := e.next.NewInstantQuery(ctx, data, o, text, at)
	if err == nil {
		e.tracker.recordQuery(q.Statement().(*parser.EvalStmt), data, isSaved(ctx))
	}
	return q, err
}

func (e engine) NewRangeQuery(
	ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, start, end time.Time, step time.Duration,
) (promql.Query, error) {
	q, err := e.next.NewRangeQuery(ctx, data, o, text, start, end, step)
	if err == nil {
		e.tracker.recordQuery(q.Statement().(*parser.EvalStmt), data, isSaved(ctx))
	}
	return q, err
}

func (t *Tracker) recordQuery(s *parser.EvalStmt, data storage.Queryable, saved bool) {
	now := t.now()
	var unnamed [][]*labels.Matcher
	selections := appendSelections(make([]selection, 0, 4), s.Expr, false)
	readsValues := slices.ContainsFunc(selections, func(s selection) bool { return !s.counted })
	for _, selected := range selections {
		if !selected.isUse(saved, readsValues) {
			continue
		}
		selector, canMatch := selected.matchers, true
		if view, ok := data.(query.CacheView); ok { // The stored series lack the external labels.
			selector, canMatch = view.Selector(selector)
		}
		if canMatch && !t.recordByName(selector, now) {
			unnamed = append(unnamed, selector)
		}
	}
	if len(unnamed) == 0 {
		return
	}
	mint, _ := promql.FindMinMaxTime(s)
	for _, selector := range unnamed {
		t.recordPattern(selector, mint, now)
	}
}

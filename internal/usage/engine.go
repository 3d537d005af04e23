// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/resultcache"
)

// Engine returns an engine that records the selectors of each valid query, even if the query later
// fails. The queries are those of next.
func (t *Tracker) Engine(next promql.QueryEngine) promql.QueryEngine {
	if t == nil {
		return next
	}
	if slots, ok := next.(promql.QuerySlotAcquirer); ok { // The query cost API looks for this interface.
		return struct {
			engine
			promql.QuerySlotAcquirer
		}{engine{next, t}, slots}
	}
	return engine{next, t}
}

type engine struct {
	next    promql.QueryEngine
	tracker *Tracker
}

func (e engine) NewInstantQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, at time.Time) (promql.Query, error) {
	q, err := e.next.NewInstantQuery(ctx, data, o, text, at)
	if err == nil {
		e.tracker.recordQuery(q.Statement().(*parser.EvalStmt), data)
	}
	return q, err
}

func (e engine) NewRangeQuery(
	ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, start, end time.Time, step time.Duration,
) (promql.Query, error) {
	q, err := e.next.NewRangeQuery(ctx, data, o, text, start, end, step)
	if err == nil {
		e.tracker.recordQuery(q.Statement().(*parser.EvalStmt), data)
	}
	return q, err
}

func (t *Tracker) recordQuery(s *parser.EvalStmt, data storage.Queryable) {
	now := t.now()
	var unnamed [][]*labels.Matcher
	for _, selector := range appendSelectors(make([][]*labels.Matcher, 0, 4), s.Expr) {
		canMatch := true
		if view, ok := data.(resultcache.View); ok { // The stored series lack the external labels.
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

func appendSelectors(all [][]*labels.Matcher, node parser.Node) [][]*labels.Matcher {
	switch n := node.(type) {
	case *parser.VectorSelector:
		return append(all, n.LabelMatchers)
	case *parser.Call:
		if n.Func.Name == "info" {
			return append(appendSelectors(all, n.Args[0]), infoSelector(n))
		}
	}
	for child := range parser.ChildrenIter(node) {
		all = appendSelectors(all, child)
	}
	return all
}

var (
	targetInfo = labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "target_info")
	anyInfo    = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+_info")
)

// infoSelector returns the selector of the metrics that a call of info joins to its first argument.
func infoSelector(call *parser.Call) []*labels.Matcher {
	var names []*labels.Matcher
	if len(call.Args) > 1 {
		names = nameMatchers(slices.Concat(parser.ExtractSelectors(call.Args[1])...))
	}
	isPositive := func(m *labels.Matcher) bool { return m.Type == labels.MatchEqual || m.Type == labels.MatchRegexp }
	switch {
	case len(names) == 0:
		return []*labels.Matcher{targetInfo}
	case slices.ContainsFunc(names, isPositive):
		return names
	}
	return append(names, anyInfo)
}

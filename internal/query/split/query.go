// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// Query is a range query.
type Query struct {
	promql.Query
	// Most is in how many parts Exec may evaluate the query. It is set before that.
	Most int

	engine  *Engine
	data    storage.Queryable
	another func(storage.Queryable) (promql.Query, error) // the same query for the other engine
	perStep bool
	visible bool // to somebody who wants to know how many samples there were at once
}

// Exec implements promql.Query.
func (q *Query) Exec(ctx context.Context) *promql.Result {
	q.visible = q.perStep || q.engine.whole || q.engine.logged.Load() || ctx.Value(key{}) != nil
	return q.Query.Exec(ctx)
}

// Querier implements storage.Queryable. The engine calls it when it begins to evaluate the query, and looks at the expression after that.
func (q *Query) Querier(mint, maxt int64) (storage.Querier, error) {
	data, err := q.data.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	s := q.Statement().(*parser.EvalStmt)
	cuts := q.cuts(s)
	if len(cuts) < 2 {
		return data, nil
	}
	selects := q.selects()
	if len(selects) == 0 {
		return data, nil
	}
	return &answer{Querier: data, of: q, whole: span{s.Start, s.End}, replaced: prompatch.ReplaceExpression(q.Query), cuts: cuts, selects: selects}, nil
}

// span is a part of the steps of a query.
type span struct{ start, end time.Time }

// cuts returns the parts in which a query is evaluated.
func (q *Query) cuts(s *parser.EvalStmt) []span {
	start, step := s.Start.UnixMilli(), s.Interval.Milliseconds()
	if q.Most < 2 || q.visible || step < 1 {
		return nil
	}
	steps := (s.End.UnixMilli()-start)/step + 1
	n := min(int64(q.Most), steps/q.engine.least)
	if n < 2 || !independent(s.Expr, time.Duration(steps/n*step)*time.Millisecond) {
		return nil
	}
	out := make([]span, n)
	for i := range n {
		out[i] = span{time.UnixMilli(start + steps*i/n*step), time.UnixMilli(start + (steps*(i+1)/n-1)*step)}
	}
	return out
}

// selection is what the engine selects for one selector of a query.
type selection struct {
	hints    *storage.SelectHints
	matchers []*labels.Matcher
}

var errPlanned = errors.New("only planned")

// selects has the other engine tell what it selects for the whole query. It returns nil if the query fails before that.
func (q *Query) selects() []selection {
	p := &planned{Querier: storage.NoopQuerier()}
	plan, err := q.another(storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return p, nil }))
	if err != nil {
		return nil
	}
	defer plan.Close()
	if err := plan.Exec(context.Background()).Err; !errors.Is(err, errPlanned) {
		return nil
	}
	return p.all
}

type planned struct {
	storage.Querier
	all []selection
}

func (p *planned) Select(_ context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	p.all = append(p.all, selection{h, ms})
	return storage.ErrSeriesSet(errPlanned)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package split has several processors evaluate one range query: each takes some of its steps.
//
// Prometheus's engine knows of one query only. It waits for a place, times out, is logged and counted as ever. When it begins to evaluate the query, it
// gets another expression: one that selects the answer. That comes from the parts, which a second engine evaluates over the same series. If there is
// anything special about it, an error or a limit that is near, the second engine evaluates the query once more in one piece, and that counts.
package split

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// Engine is a promql.Engine that may evaluate range queries in parts.
type Engine struct {
	*promql.Engine
	part *promql.Engine // of parts: it counts and logs nothing
	most int            // samples of one query
	// least is how many steps a part has at least.
	least int64
	// whole tells that no query is cut: each pays for what it reads.
	whole  bool
	logged atomic.Bool
}

// leastSteps is enough for a part to take longer than what it costs to begin one.
const leastSteps = 16

// New returns an engine with the options.
func New(o promql.EngineOpts) *Engine {
	prompatch.InstallFastRate()
	e := &Engine{Engine: promql.NewEngine(o), most: o.MaxSamples, least: leastSteps, whole: o.EnableQueryCost}
	o.Reg, o.FeatureRegistry, o.ActiveQueryTracker, o.EnablePerStepStats = nil, nil, nil, false
	e.part = promql.NewEngine(o)
	return e
}

// SetQueryLogger is that of promql.Engine. While there is a log, no query is cut: it tells how many samples a query had in memory at once.
func (e *Engine) SetQueryLogger(l promql.QueryLogger) {
	e.logged.Store(l != nil)
	e.Engine.SetQueryLogger(l)
}

// NewRangeQuery implements promql.QueryEngine. The result is a *Query.
func (e *Engine) NewRangeQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, start, end time.Time, step time.Duration) (promql.Query, error) {
	q := &Query{engine: e, data: data}
	q.another = func(data storage.Queryable) (promql.Query, error) {
		return e.part.NewRangeQuery(ctx, data, o, text, start, end, step)
	}
	var err error
	if q.Query, err = e.Engine.NewRangeQuery(ctx, q, o, text, start, end, step); err != nil {
		return nil, err
	}
	q.perStep = o != nil && o.EnablePerStepStats()
	return q, nil
}

type key struct{}

// Whole returns a context whose queries are evaluated in one piece: somebody wants to know how many samples they have in memory at once.
func Whole(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package split evaluates a PromQL range query on several CPUs by splitting its steps into
// subranges.
//
// The main Prometheus engine sees a single query, which is queued, timed out, logged and counted as
// usual. When that engine starts to evaluate the query, the expression is replaced with a selector
// that returns the finished result (see prompatch.ReplaceExpression). A second engine computes that
// result by evaluating the subranges in parallel, over series that are selected only once.
//
// Package stream evaluates those parts of the expression that it can, also if there is only one
// subrange.
//
// If a subrange fails, if the subranges together exceed the sample limit, or if a warning depends
// on the order of evaluation, the second engine evaluates the query again without splitting. So the
// outcome is always that of the unsplit query.
//
// A query that needs much memory can instead evaluate its subranges one after the other; see
// Query.ExecInBatches.
package split

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// Engine is a promql.Engine that can split range queries.
type Engine struct {
	*promql.Engine
	worker     *promql.Engine // Evaluates subranges. It has no metrics or query log.
	maxSamples int            // The sample limit of one query.
	// minSteps is the minimum number of steps in a subrange.
	minSteps int64
	// disabled turns splitting off. It is set if query costs are enabled, because each subrange
	// would be charged for its own reads.
	disabled bool
	// reference turns off splitting and streaming, except for ExecInBatches.
	reference bool
	// streams is false if a feature of the engine changes what package stream evaluates.
	streams bool
	logger  *slog.Logger // May be nil.
	logged  atomic.Bool
}

// defaultMinSteps is large enough that evaluating a subrange costs more than starting it.
const defaultMinSteps = 16

// New returns an engine with the given options. It also calls prompatch.InstallFastRate.
func New(o promql.EngineOpts) *Engine {
	prompatch.InstallFastRate()
	e := NewReference(o)
	e.reference = false
	e.streams = !o.EnableDelayedNameRemoval && !o.EnableTypeAndUnitLabels && !o.UseStartTimestamps
	return e
}

// NewReference is like New, but the engine does not stream queries or split them across CPUs.
func NewReference(o promql.EngineOpts) *Engine {
	e := &Engine{Engine: promql.NewEngine(o), maxSamples: o.MaxSamples, minSteps: defaultMinSteps, disabled: o.EnableQueryCost, reference: true, logger: o.Logger}
	o.Reg, o.FeatureRegistry, o.ActiveQueryTracker, o.EnablePerStepStats = nil, nil, nil, false
	e.worker = promql.NewEngine(o)
	return e
}

// SetQueryLogger is like promql.Engine.SetQueryLogger. Queries are neither split nor streamed while
// a logger is set, because the query log reports peak samples, which both change.
func (e *Engine) SetQueryLogger(l promql.QueryLogger) {
	e.logged.Store(l != nil)
	e.Engine.SetQueryLogger(l)
}

// NewRangeQuery implements promql.QueryEngine. The result is a *Query.
func (e *Engine) NewRangeQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string,
	start, end time.Time, step time.Duration,
) (promql.Query, error) {
	q := &Query{engine: e, data: data}
	q.newWorkerQuery = func(data storage.Queryable) (promql.Query, error) {
		return e.worker.NewRangeQuery(ctx, data, o, text, start, end, step)
	}
	var err error
	if q.Query, err = e.Engine.NewRangeQuery(ctx, q, o, text, start, end, step); err != nil {
		return nil, err
	}
	q.perStep = o != nil && o.EnablePerStepStats()
	q.streams = e.streams && (o == nil || o.UseStartTimestamps() == nil || !*o.UseStartTimestamps())
	return q, nil
}

type noSplitKey struct{}

// WithoutSplitting returns a context in which queries are neither split nor streamed. Use it if
// the caller reports the query's peak samples, which both change.
func WithoutSplitting(ctx context.Context) context.Context {
	return context.WithValue(ctx, noSplitKey{}, true)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"reflect"
	"sync"
	_ "unsafe" // for go:linkname

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/stats"
	"github.com/prometheus/prometheus/util/zeropool"
)

var (
	//go:linkname floatPointPool github.com/prometheus/prometheus/promql.fPointPool
	floatPointPool zeropool.Pool[[]promql.FPoint]
	//go:linkname histogramPointPool github.com/prometheus/prometheus/promql.hPointPool
	histogramPointPool zeropool.Pool[[]promql.HPoint]

	installPointPools sync.Once
)

// InstallPointPools makes every PromQL engine grow the points of a series on demand. The first call
// must not be concurrent with a query.
//
// Why: if its pools are empty, the engine gives each series room for up to 5,000 steps. One sample
// can then take 80 kB, so a sample limit would not limit memory.
//
// Relies on: the names and types of the two pools, and the engine appending to any non-nil slice
// that they return.
//
// If that changes: graphs of short-lived series exceed their memory reservations, or queries crash
// if a type has changed. Only the tests detect this.
//
// Tests: TestPointPools.
//
// Upstream fix: a limit on the bytes that a query allocates.
func InstallPointPools() {
	installPointPools.Do(func() {
		floatPointPool = zeropool.New(func() []promql.FPoint { return []promql.FPoint{} })
		histogramPointPool = zeropool.New(func() []promql.HPoint { return []promql.HPoint{} })
	})
}

// WithSampleLimit returns a copy of template with another EngineOpts.MaxSamples. template itself
// must never be used, because its locks are copied too.
//
// Why: each query has its own limit, and promql.NewEngine costs more than a small query.
//
// Relies on: the private field maxSamplesPerQuery.
//
// If that changes: it returns an error, and queries that are not streamed fail.
//
// Tests: TestWithSampleLimit.
//
// Upstream fix: a sample limit in promql.QueryOpts.
func WithSampleLimit(template *promql.Engine, samples int) (*promql.Engine, error) {
	e := new(promql.Engine)
	reflect.ValueOf(e).Elem().Set(reflect.ValueOf(template).Elem())
	limit, err := privateField[int](e, "maxSamplesPerQuery")
	if err != nil {
		return nil, err
	}
	*limit = samples
	return e, nil
}

var evaluationSpanName = stats.InnerEvalTime.SpanOperation()

type checkpointKey struct{}

// WithCheckpoint returns a context in which the PromQL engine calls f before each node, series and
// step of an evaluation. f may block. It needs InstallTracerHook.
//
// Why: a query must yield the CPU to rules, and stop before it fills the heap. The engine calls
// Context.Err at those points, but on a timeout context of its own, which only a tracer can wrap.
//
// Relies on: the engine evaluating with the context of the span that is named above.
//
// If that changes: large queries delay rules, and are aborted later. Only the tests detect this.
//
// Tests: TestWithCheckpoint.
//
// Upstream fix: a callback in promql.QueryOpts.
func WithCheckpoint(ctx context.Context, f func(context.Context)) context.Context {
	return context.WithValue(ctx, checkpointKey{}, f)
}

// evaluationContext returns the context for the span of an evaluation.
func evaluationContext(ctx context.Context) context.Context {
	if f, ok := ctx.Value(checkpointKey{}).(func(context.Context)); ok {
		return &checkpointContext{ctx, f}
	}
	return ctx
}

type checkpointContext struct {
	context.Context
	checkpoint func(context.Context)
}

// Err implements context.Context.
func (c *checkpointContext) Err() error {
	c.checkpoint(c.Context)
	return c.Context.Err()
}

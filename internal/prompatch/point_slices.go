// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"sync"
	"sync/atomic"
	_ "unsafe" // For go:linkname.

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/zeropool"
)

//go:linkname fPointPool github.com/prometheus/prometheus/promql.fPointPool
var fPointPool zeropool.Pool[[]promql.FPoint]

//go:linkname hPointPool github.com/prometheus/prometheus/promql.hPointPool
var hPointPool zeropool.Pool[[]promql.HPoint]

var (
	installPointSlicesOnce sync.Once
	// growingQueries is the number of calls of GrowPointSlices that are in effect.
	growingQueries atomic.Int64
)

// InstallPointSlices makes GrowPointSlices work. Only the first call has an effect. It must happen
// before any query runs, because it replaces the engine's pools without a lock.
//
// Why: the engine allocates room for every step for each series that an operator, a function or an
// aggregation returns. Over a day of pods that live for an hour, 96% of that memory stays unused.
//
// Relies on: the names and types of the engine's two pools of point slices, and on the engine
// preallocating only if a pool returns nil, and appending to whatever it gets otherwise.
//
// If that changes: queries over short-lived series would use more memory than they have reserved.
// Only the tests detect this.
//
// Tests: TestGrowPointSlices.
//
// Upstream fix: sizing the slice of an output series by the points of its input series.
func InstallPointSlices() {
	installPointSlicesOnce.Do(func() {
		fPointPool = zeropool.New(newPointSlice[promql.FPoint])
		hPointPool = zeropool.New(newPointSlice[promql.HPoint])
	})
}

// GrowPointSlices makes all engines of the process start new series with a short slice that grows
// on demand, until restore is called. That is slower for series with a point at most steps, and
// does not change any result. Safe for concurrent use.
func GrowPointSlices() (restore func()) {
	growingQueries.Add(1)
	return func() { growingQueries.Add(-1) }
}

func newPointSlice[P any]() []P {
	if growingQueries.Load() == 0 {
		return nil
	}
	return make([]P, 0, 2)
}

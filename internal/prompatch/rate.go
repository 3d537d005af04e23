// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"maps"
	"sync"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"
)

var installFastRateOnce sync.Once

// InstallFastRate replaces the PromQL functions rate and increase, in all engines of the process,
// with faster versions that return bit-identical results. Only the first call has an effect. It
// must happen before any query runs, because engines read the function table without a lock.
//
// Why: these two functions take a third of the time of most graph queries. Prometheus's
// implementation also handles histograms, start timestamps and extended range selectors, and checks
// for them at every sample. The replacement handles plain floats and delegates everything else.
//
// Relies on: the engine looking functions up in promql.FunctionCalls, the arguments that it passes,
// and the exact arithmetic of Prometheus's implementation.
//
// If that changes: rate and increase would silently differ from Prometheus, or lose the speedup.
// Only the tests detect this.
//
// Tests: TestFastRateMatchesEngine and TestEngineUsesFunctionTable. The cases that are delegated
// are covered by Prometheus's own PromQL tests, which test/promql runs.
//
// Upstream fix: a fast path for floats in Prometheus's extrapolatedRate.
func InstallFastRate() {
	installFastRateOnce.Do(func() {
		// Modify a copy, because writing to a map that another goroutine reads is a fatal error.
		calls := maps.Clone(promql.FunctionCalls)
		calls["rate"] = fastRate(calls["rate"], true)
		calls["increase"] = fastRate(calls["increase"], false)
		promql.FunctionCalls = calls
	})
}

// fastRate returns an implementation of rate (if perSecond is set) or increase that calls fallback
// for anything but a plain range of at least two floats.
func fastRate(fallback promql.FunctionCall, perSecond bool) promql.FunctionCall {
	return func(vs []promql.Vector, m promql.Matrix, args parser.Expressions, h *promql.EvalNodeHelper) (promql.Vector, annotations.Annotations) {
		window := args[0].(*parser.MatrixSelector)
		selector, s := window.VectorSelector.(*parser.VectorSelector), &m[0]
		if len(s.Floats) < 2 || len(s.Histograms) > 0 || h.StartTimestamps != nil || selector.Anchored || selector.Smoothed {
			return fallback(vs, m, args, h)
		}
		increase := counterIncrease(s.Floats)
		rangeStart, rangeEnd := h.Ts-(window.Range+selector.Offset).Milliseconds(), h.Ts-selector.Offset.Milliseconds()
		factor := extrapolationFactor(s.Floats, increase, rangeStart, rangeEnd)
		if perSecond {
			factor /= window.Range.Seconds()
		}
		out := append(h.Out, promql.Sample{})
		out[len(out)-1].F = increase * factor
		return out, nil
	}
}

// counterIncrease returns the increase of a counter between its first and last point. A decrease
// counts as a reset to zero.
func counterIncrease(points []promql.FPoint) float64 {
	previous := points[0].F
	sum := points[len(points)-1].F - previous
	for _, p := range points[1:] {
		if p.F < previous {
			sum += previous
		}
		previous = p.F
	}
	return sum
}

// extrapolationFactor returns the factor that extrapolates the increase between the first and last
// point to the whole range.
func extrapolationFactor(points []promql.FPoint, increase float64, rangeStart, rangeEnd int64) float64 {
	first, last := points[0], points[len(points)-1]
	seconds := func(ms int64) float64 { return float64(ms) / 1000 }
	head, sampled, tail := seconds(first.T-rangeStart), seconds(last.T-first.T), seconds(rangeEnd-last.T)
	if sampled == 0 { // A remote-read endpoint may return the same timestamp twice.
		return 1
	}
	// If a point is missing at either end, assume that the series starts or ends half an interval
	// beyond its outermost point.
	interval := sampled / float64(len(points)-1)
	threshold := interval * 1.1
	if head >= threshold {
		head = interval / 2
	}
	if tail >= threshold {
		tail = interval / 2
	}
	if increase > 0 && first.F >= 0 { // Do not extrapolate a counter below zero.
		if sinceZero := sampled * (first.F / increase); sinceZero < head {
			head = sinceZero
		}
	}
	return (sampled + head + tail) / sampled
}

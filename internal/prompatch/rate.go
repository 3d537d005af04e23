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
		first, last := s.Floats[0], s.Floats[len(s.Floats)-1]
		factor := NewExtrapolation(first.T-rangeStart, last.T-first.T, rangeEnd-last.T, len(s.Floats)).Factor(first.F, increase)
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

// Extrapolation extends the increase of a counter from its first and last point to a whole range.
type Extrapolation struct {
	// The seconds to cover before the first point, between the two, and after the last one.
	head, sampled, tail float64
}

// NewExtrapolation takes the milliseconds before the first of several points, between the first and
// the last one, and after the last one.
func NewExtrapolation(head, sampled, tail int64, points int) Extrapolation {
	e := Extrapolation{float64(head) / 1000, float64(sampled) / 1000, float64(tail) / 1000}
	// If a point is missing at either end, assume that the series starts or ends half an interval
	// beyond its outermost point.
	interval := e.sampled / float64(points-1)
	threshold := interval * 1.1
	if e.head >= threshold {
		e.head = interval / 2
	}
	if e.tail >= threshold {
		e.tail = interval / 2
	}
	return e
}

// Factor returns the factor for the increase, given the value of the first point.
func (e Extrapolation) Factor(first, increase float64) float64 {
	if e.sampled == 0 { // A remote-read endpoint may return the same timestamp twice.
		return 1
	}
	if increase > 0 && first >= 0 { // Do not extrapolate a counter below zero.
		if sinceZero := e.sampled * (first / increase); sinceZero < e.head {
			e.head = sinceZero
		}
	}
	return (e.sampled + e.head + e.tail) / e.sampled
}

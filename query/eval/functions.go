// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import "math"

// rangeFunction describes a function of a range. The engine's implementation handles whatever the
// optional faster ones do not.
type rangeFunction struct {
	// floats sets the values of all steps of a segment without histograms, or returns false.
	floats func(w *rangeWorker, out []float64) bool
	// steady sets the point for the window with index k, which has only counter histograms with the
	// same bounds and without a reset.
	steady func(w *rangeWorker, k int, c *column)

	keepsName, detectsResets, extrapolates bool
}

// rangeFunctions lists the range functions that need only the samples of a window.
var rangeFunctions = map[string]rangeFunction{
	"rate":     {floats: floatRates, steady: histogramRate, detectsResets: true, extrapolates: true},
	"increase": {floats: floatRates, steady: histogramRate, detectsResets: true, extrapolates: true},
	"delta":    {floats: delta},
	"irate":    {floats: irate, detectsResets: true},
	"idelta":   {floats: perWindow(2, func(values []float64) float64 { return values[len(values)-1] - values[len(values)-2] })},
	"resets":   {floats: countPairs(true), steady: noResets, detectsResets: true},
	"changes":  {floats: countPairs(false)},

	"min_over_time":     {floats: extremeOverTime(-1)},
	"max_over_time":     {floats: extremeOverTime(1)},
	"sum_over_time":     {floats: sumOverTime},
	"avg_over_time":     {floats: avgOverTime},
	"count_over_time":   {floats: perWindow(1, func(values []float64) float64 { return float64(len(values)) })},
	"present_over_time": {floats: perWindow(1, func([]float64) float64 { return 1 })},
	"absent_over_time":  {floats: perWindow(1, func([]float64) float64 { return 1 }), keepsName: true}, // See absence.
	"last_over_time":    {floats: perWindow(1, func(values []float64) float64 { return values[len(values)-1] }), keepsName: true},
	"first_over_time":   {floats: perWindow(1, func(values []float64) float64 { return values[0] }), keepsName: true},

	"deriv":              {floats: linearFit(false)},
	"predict_linear":     {floats: linearFit(true)},
	"quantile_over_time": {floats: quantileOverTime},
	"mad_over_time":      {floats: madOverTime},
	"stddev_over_time":   {floats: inLanes(variances)},
	"stdvar_over_time":   {floats: inLanes(variances)},

	"double_exponential_smoothing": {floats: inLanes(smoothings)},

	"ts_of_min_over_time": {}, "ts_of_max_over_time": {}, "ts_of_first_over_time": {}, "ts_of_last_over_time": {},
}

// perWindow applies f, which takes constant time, to each window with at least n samples.
func perWindow(n int32, f func([]float64) float64) func(*rangeWorker, []float64) bool {
	return func(w *rangeWorker, out []float64) bool {
		for i, b := range w.bounds {
			out[i] = absent
			if b.to-b.from >= n {
				out[i] = f(w.values[b.from:b.to])
			}
		}
		return true
	}
}

func irate(w *rangeWorker, out []float64) bool {
	for k, b := range w.bounds {
		out[k] = absent
		if b.to-b.from < 2 {
			continue
		}
		i := b.to - 1
		rise := w.values[i]
		if !(rise < w.values[i-1]) {
			rise -= w.values[i-1]
		}
		out[k] = rise / (float64(w.times[i]-w.times[i-1]) / 1000)
	}
	return true
}

// countPairs counts the values that are below their predecessor, or else those that differ from it.
func countPairs(onlyDrops bool) func(*rangeWorker, []float64) bool {
	return func(w *rangeWorker, out []float64) bool {
		w.buffer = resize(w.buffer, len(w.values))
		upTo, n, a := w.buffer, 0, w.values[0]
		for i, b := range w.values {
			if onlyDrops {
				n += countIf(b < a)
			} else {
				n += countIf(a != b) &^ countIf(math.IsNaN(a) && math.IsNaN(b))
			}
			upTo[i], a = float64(n), b
		}
		for k, b := range w.bounds {
			out[k] = absent
			if b.from < b.to {
				out[k] = upTo[b.to-1] - upTo[b.from]
			}
		}
		return true
	}
}

func noResets(w *rangeWorker, k int, c *column) { c.values[w.first+k-c.first] = 0 }

// extremeOverTime returns the maximum if sign is 1, and the minimum if it is -1. It splits a window
// where an earlier one ended, so that it visits each sample at most twice.
func extremeOverTime(sign float64) func(*rangeWorker, []float64) bool {
	return func(w *rangeWorker, out []float64) bool {
		w.buffer = resize(w.buffer, len(w.values))
		// The maximum is older[i] from i to the split, and newer from there to next.
		values, older, newer := w.values, w.buffer, math.NaN()
		var split, next int32
		for k, b := range w.bounds {
			if b.from == b.to {
				out[k] = absent
				continue
			}
			if b.from >= split {
				split, next, newer = b.to, b.to, math.NaN()
				for i, best := split-1, newer; i >= b.from; i-- {
					best = higher(sign*values[i], best)
					older[i] = best
				}
			}
			for ; next < b.to; next++ {
				newer = higher(newer, sign*values[next])
			}
			out[k] = sign * higher(older[b.from], newer)
		}
		return true
	}
}

// higher ignores NaN, and prefers the earlier of 0 and -0, as the engine does.
func higher(earlier, later float64) float64 {
	if later > earlier || math.IsNaN(earlier) {
		return later
	}
	return earlier
}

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

// rangeFunctions lists the range functions that need only the samples of a window and cannot fail.
var rangeFunctions = map[string]rangeFunction{
	"rate":     {floats: floatRates, steady: histogramRate, detectsResets: true, extrapolates: true},
	"increase": {floats: floatRates, steady: histogramRate, detectsResets: true, extrapolates: true},
	"irate":    {floats: irate, detectsResets: true},
	"resets":   {floats: perWindow(resets), steady: noResets, detectsResets: true},
	"changes":  {floats: perWindow(changes)},

	"min_over_time":     {floats: extremeOverTime(-1)},
	"max_over_time":     {floats: extremeOverTime(1)},
	"sum_over_time":     {floats: perWindow(sumOverTime)},
	"avg_over_time":     {floats: perWindow(avgOverTime)},
	"count_over_time":   {floats: perWindow(func(values []float64) float64 { return float64(len(values)) })},
	"present_over_time": {floats: perWindow(func([]float64) float64 { return 1 })},
	"last_over_time":    {floats: perWindow(func(values []float64) float64 { return values[len(values)-1] }), keepsName: true},
	"first_over_time":   {keepsName: true},

	"delta": {}, "idelta": {}, "deriv": {}, "predict_linear": {},
	"quantile_over_time": {}, "mad_over_time": {}, "stddev_over_time": {}, "stdvar_over_time": {},
	"ts_of_min_over_time": {}, "ts_of_max_over_time": {}, "ts_of_first_over_time": {}, "ts_of_last_over_time": {},
}

// perWindow applies f to each window with samples. f returns absent if it needs the engine.
func perWindow(f func([]float64) float64) func(*rangeWorker, []float64) bool {
	return func(w *rangeWorker, out []float64) bool {
		visited := 0
		for i, b := range w.bounds {
			if visited += int(b.to - b.from); visited > runCost {
				w.call.interrupt()
				visited = 0
			}
			if b.from == b.to {
				out[i] = absent
			} else if out[i] = f(w.values[b.from:b.to]); isAbsent(out[i]) {
				return false
			}
		}
		return true
	}
}

func irate(w *rangeWorker, out []float64) bool {
	for k, b := range w.bounds {
		if out[k] = absent; b.to-b.from < 2 {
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

func changes(values []float64) float64 {
	n := 0
	for i, b := range values[1:] {
		if a := values[i]; a != b && (!math.IsNaN(a) || !math.IsNaN(b)) {
			n++
		}
	}
	return float64(n)
}

func resets(values []float64) float64 {
	n := 0
	for i, v := range values[1:] {
		if v < values[i] {
			n++
		}
	}
	return float64(n)
}

func noResets(w *rangeWorker, k int, c *column) { c.values[w.first+k-c.first] = 0 }

// extremeOverTime returns the maximum if sign is 1, and the minimum if it is -1. It looks only at
// the new samples of a window as long as that contains the previous result.
func extremeOverTime(sign float64) func(*rangeWorker, []float64) bool {
	return func(w *rangeWorker, out []float64) bool {
		values, best, next := w.values, int32(-1), int32(0)
		for k, b := range w.bounds {
			if b.from == b.to {
				out[k] = absent
				continue
			}
			if best < b.from {
				best, next = b.from, b.from+1
			}
			for highest := sign * values[best]; next < b.to; next++ {
				// Of equal values, the last stays valid longest. Only zeros differ, by their sign.
				v := sign * values[next]
				if v > highest || math.Float64bits(v) == math.Float64bits(highest) && (v != 0 || best == next-1) || math.IsNaN(highest) {
					best, highest = next, v
				}
			}
			out[k] = values[best]
		}
		return true
	}
}

func sumOverTime(values []float64) float64 {
	sum, lost, ok := kahanSum(values)
	if !ok {
		return absent
	}
	return sum + lost
}

func avgOverTime(values []float64) float64 {
	sum, lost, ok := kahanSum(values)
	if !ok {
		return absent
	}
	return sum/float64(len(values)) + lost/float64(len(values))
}

// kahanSum returns the sum and its compensation. ok is false unless all numbers stay finite.
func kahanSum(values []float64) (sum, lost float64, ok bool) {
	for _, v := range values {
		var missed float64
		sum, missed = twoSum(sum, v)
		lost += missed
	}
	return sum, lost, math.Abs(lost) < maxTwoSum
}

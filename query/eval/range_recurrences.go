// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import "math"

// The functions in this file must compute each window from its start to get the engine's rounding,
// and each operation waits for the previous one. So they work on several windows in one loop.

// lanes is the number of windows in one loop.
const lanes = 8

// inLanes passes the windows to f in batches, with the size of the largest one.
func inLanes(f func(w *rangeWorker, batch []bounds, longest int32, out []float64) bool) func(*rangeWorker, []float64) bool {
	return func(w *rangeWorker, out []float64) bool {
		for first := 0; first < len(w.bounds); first += lanes {
			batch, longest := w.bounds[first:min(first+lanes, len(w.bounds))], int32(0)
			for _, b := range batch {
				longest = max(longest, b.to-b.from)
				w.spend(b)
			}
			if !f(w, batch, longest, out[first:]) {
				return false
			}
		}
		return true
	}
}

// variances is Welford's algorithm with compensated sums.
func variances(w *rangeWorker, batch []bounds, longest int32, out []float64) bool {
	var all [lanes]struct{ mean, meanLost, compensated, squares, squaresLost float64 }
	values := w.values
	for i := range longest {
		count := float64(i + 1)
		for k, b := range batch {
			if b.from+i >= b.to {
				continue
			}
			s, v := &all[k%lanes], values[b.from+i]
			delta := v - s.compensated
			mean, missed := twoSum(s.mean, delta/count)
			s.mean, s.meanLost = mean, s.meanLost+missed
			s.compensated = mean + s.meanLost
			s.squares, missed = twoSum(s.squares, float64(delta*(v-s.compensated)))
			s.squaresLost += missed
		}
	}
	for k, b := range batch {
		out[k] = absent
		if b.from == b.to {
			continue
		}
		out[k] = (all[k].squares + all[k].squaresLost) / float64(b.to-b.from)
		if !(out[k] < maxTwoSum) {
			return false
		}
		if w.call.name == "stddev_over_time" {
			out[k] = math.Sqrt(out[k])
		}
	}
	return true
}

// smoothings implements double_exponential_smoothing.
func smoothings(w *rangeWorker, batch []bounds, longest int32, out []float64) bool {
	var all [lanes]struct{ previous, level, trend float64 }
	values, levelFactor, trendFactor := w.values, w.call.numbers[0], w.call.numbers[1]
	for i := int32(1); i < longest; i++ {
		for k, b := range batch {
			if b.from+i >= b.to {
				continue
			}
			s, v := &all[k%lanes], values[b.from+i]
			if i == 1 {
				s.level, s.trend = values[b.from], v-values[b.from]
			} else {
				s.trend = trendFactor*(s.level-s.previous) + (1-trendFactor)*s.trend
			}
			s.previous, s.level = s.level, levelFactor*v+(1-levelFactor)*(s.level+s.trend)
		}
	}
	for k, b := range batch {
		out[k] = all[k].level
		if b.to-b.from < 2 {
			out[k] = absent
		}
	}
	return true
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import "math"

// linearFit implements predict_linear, or else deriv.
func linearFit(predicts bool) func(*rangeWorker, []float64) bool {
	return func(w *rangeWorker, out []float64) bool {
		sums, times, values := w.runningSums(), w.times, w.values
		// The samples before next have one value from constant on, and one interval from regular on.
		var constant, regular, next int32 = 0, 0, 1
		for k, b := range w.bounds {
			out[k] = absent
			if b.to-b.from < 2 {
				continue
			}
			for ; next < b.to; next++ {
				if values[next] != values[next-1] {
					constant = next
				}
				if next > 1 && times[next]-times[next-1] != times[next-1]-times[next-2] {
					regular = next - 1
				}
			}
			slope, intercept := 0.0, values[b.from]
			if constant > b.from {
				origin := times[b.from]
				if predicts {
					origin = w.call.grid.time(w.first + k)
				}
				w.spend(b)
				x := w.axes.get(w, times[b.from:b.to], origin, regular <= b.from)
				n, sumY := float64(len(x.seconds)), sums.sum(w, b)
				slope = (dot(x.seconds, values[b.from:b.to]) - x.sum*sumY/n) / (x.squares - x.sum*x.sum/n)
				intercept = sumY/n - slope*x.sum/n
			}
			if !(math.Abs(slope)+math.Abs(intercept) < maxTwoSum) {
				return false
			}
			out[k] = slope
			if predicts {
				out[k] = slope*w.call.numbers[0] + intercept
			}
		}
		return true
	}
}

// dot returns the compensated sum of the products. It is NaN unless all numbers stay finite.
func dot(a, b []float64) float64 {
	var sum, lost, missed float64
	for i, v := range b[:len(a)] {
		sum, missed = twoSum(sum, float64(a[i]*v)) // The conversion prevents a fused multiply-add.
		lost += missed
	}
	return sum + lost
}

// axis is the part of a linear regression that depends only on timestamps, and takes most of its time.
type axis struct {
	seconds      []float64 // since the origin
	sum, squares float64
}

// axisKey describes evenly spaced samples, in milliseconds since the origin.
type axisKey struct {
	first, interval int64
	samples         int
}

// axisCache keeps the axes of evenly spaced samples. They repeat among steps and among series.
type axisCache struct {
	known     map[axisKey]axis
	latest    axis
	latestKey axisKey
	memory    []float64 // The spare capacity is for new axes.
}

// get returns the axis for times, which is valid until the next call.
func (c *axisCache) get(w *rangeWorker, times []int64, origin int64, isRegular bool) *axis {
	var key axisKey
	if isRegular {
		key = axisKey{times[0] - origin, times[1] - times[0], len(times)}
		if key == c.latestKey {
			return &c.latest
		}
	}
	x, found := c.known[key]
	c.latest, c.latestKey = x, key
	if found {
		return &c.latest
	}
	if cap(c.memory)-len(c.memory) < len(times) {
		size := max(len(times), min(4*cap(c.memory), runCost))
		if size > cap(c.memory) {
			w.call.allocate(8 * (size - cap(c.memory)))
			c.memory, c.known = make([]float64, size), map[axisKey]axis{}
		}
		c.memory = c.memory[:0]
		clear(c.known)
	}
	seconds := c.memory[len(c.memory):][:len(times)]
	for i, t := range times {
		seconds[i] = float64(t-origin) / 1000
	}
	sum, lost, _ := kahanSum(seconds)
	c.latest = (axis{seconds, sum + lost, dot(seconds, seconds)})
	if isRegular {
		c.known[key], c.memory = c.latest, c.memory[:len(c.memory)+len(times)]
	}
	return &c.latest
}

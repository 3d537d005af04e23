// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"math"

	"github.com/prometheus/prometheus/util/kahansum"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// function computes a point from a window.
type function struct {
	// apply is only called for a window with samples. It may return absent.
	apply        func(*window) float64
	keepsName    bool
	wantsCounter bool // The engine annotates series that are not named like a counter.
	seesMarkers  bool // The window includes stale markers.
}

// instant is an instant selector, whose window is the lookback.
var instant = function{apply: last, seesMarkers: true}

// functions lists the supported PromQL functions. Each has a range selector as its only argument.
var functions = map[string]function{
	"rate":              {apply: rate, wantsCounter: true},
	"increase":          {apply: increase, wantsCounter: true},
	"irate":             {apply: irate},
	"changes":           {apply: changes},
	"resets":            {apply: resets},
	"min_over_time":     {apply: minOverTime},
	"max_over_time":     {apply: maxOverTime},
	"sum_over_time":     {apply: sumOverTime},
	"avg_over_time":     {apply: avgOverTime},
	"count_over_time":   {apply: func(w *window) float64 { return float64(w.to - w.from) }},
	"present_over_time": {apply: func(*window) float64 { return 1 }},
	"last_over_time":    {apply: last, keepsName: true},
}

func last(w *window) float64 { return w.values[w.to-1] }

// rateMemo holds the part of a rate that depends only on timestamps. It takes most of the
// divisions, and with regular scrapes it repeats every few steps.
type rateMemo struct {
	head, sampled int64
	samples       int
	prompatch.Extrapolation
	factor float64 // The factor unless the counter is close to zero.
}

func rate(w *window) float64     { return extrapolate(w, w.seconds) }
func increase(w *window) float64 { return extrapolate(w, 1) }

// extrapolate returns the increase of a counter over the window, divided by per. per must be the
// same for all calls with w.
func extrapolate(w *window, per float64) float64 {
	samples := w.to - w.from
	if samples < 2 {
		return absent
	}
	firstT, first := w.times[w.from], w.values[w.from]
	sum := w.values[w.to-1] - first
	if w.fell > firstT {
		previous := first
		for _, v := range w.values[w.from+1 : w.to] {
			if v < previous {
				sum += previous
			}
			previous = v
		}
	}
	if w.turn++; w.turn == len(w.rates) {
		w.turn = 0
	}
	m := &w.rates[w.turn]
	if head, sampled := firstT-w.start, w.times[w.to-1]-firstT; head != m.head || sampled != m.sampled || samples != m.samples {
		m.head, m.sampled, m.samples = head, sampled, samples
		m.Extrapolation = prompatch.NewExtrapolation(head, sampled, w.width-head-sampled, samples)
		m.factor = m.Factor(0, 0) / per
	}
	// The extrapolation covers at most 1.1 times the sampled part, so a larger counter cannot reach
	// zero.
	if sum > 0 && first <= 2*sum {
		return sum * (m.Factor(first, sum) / per)
	}
	return sum * m.factor
}

func irate(w *window) float64 {
	if w.to-w.from < 2 {
		return absent
	}
	i := w.to - 1
	rise := w.values[i]
	if !(rise < w.values[i-1]) {
		rise -= w.values[i-1]
	}
	return rise / (float64(w.times[i]-w.times[i-1]) / 1000)
}

func changes(w *window) (n float64) {
	for i := w.from + 1; i < w.to; i++ {
		if a, b := w.values[i-1], w.values[i]; a != b && (!math.IsNaN(a) || !math.IsNaN(b)) {
			n++
		}
	}
	return n
}

func resets(w *window) (n float64) {
	for i := w.from + 1; i < w.to; i++ {
		if w.values[i] < w.values[i-1] {
			n++
		}
	}
	return n
}

func minOverTime(w *window) float64 {
	lowest := w.values[w.from]
	for _, v := range w.values[w.from+1 : w.to] {
		if v < lowest || math.IsNaN(lowest) {
			lowest = v
		}
	}
	return lowest
}

func maxOverTime(w *window) float64 {
	highest := w.values[w.from]
	for _, v := range w.values[w.from+1 : w.to] {
		if v > highest || math.IsNaN(highest) {
			highest = v
		}
	}
	return highest
}

func sumOverTime(w *window) float64 {
	var sum, lost float64
	for _, v := range w.values[w.from:w.to] {
		sum, lost = kahansum.Inc(v, sum, lost)
	}
	if math.IsInf(sum, 0) {
		return sum
	}
	return sum + lost
}

func avgOverTime(w *window) float64 {
	sum, lost, n := w.values[w.from], 0.0, float64(w.to-w.from)
	for _, v := range w.values[w.from+1 : w.to] {
		if sum, lost = kahansum.Inc(v, sum, lost); math.IsInf(sum, 0) {
			w.overflowed = true // The engine switches to an incremental mean.
		}
	}
	return sum/n + lost/n
}

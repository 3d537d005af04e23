// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"github.com/prometheus/prometheus/model/histogram"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// rateState holds the part of rate, increase and delta that depends only on timestamps, which takes most
// of the divisions.
type rateState struct {
	version int       // of the layout
	factors []float64 // for each step, unless the counter is close to zero
	drops   []int32   // indexes of the samples that are below their predecessor
}

// floatRates implements rate and increase.
func floatRates(w *rangeWorker, out []float64) bool {
	values, factors, drops := w.values, w.factors(), w.rates.drops[:0]
	for i := 1; i < len(values) && w.times[i] <= w.lastDrop; i++ {
		if values[i] < values[i-1] {
			drops = append(drops, int32(i))
		}
	}
	w.rates.drops = drops
	for k, b := range w.bounds {
		if b.to-b.from < 2 {
			out[k] = absent
			continue
		}
		first := values[b.from]
		increase := values[b.to-1] - first
		for len(drops) > 0 && drops[0] <= b.from {
			drops = drops[1:]
		}
		for i := 0; i < len(drops) && drops[i] < b.to; i++ {
			increase += values[drops[i]-1]
		}
		// The extrapolation covers at most 1.1 times the sampled part, so a larger counter cannot
		// reach zero.
		if first <= 2*increase && increase > 0 {
			out[k] = increase * w.factor(k, first, increase)
		} else {
			out[k] = increase * factors[k]
		}
	}
	return true
}

func delta(w *rangeWorker, out []float64) bool {
	factors := w.factors()
	for k, b := range w.bounds {
		out[k] = absent
		if b.to-b.from >= 2 {
			out[k] = (w.values[b.to-1] - w.values[b.from]) * factors[k]
		}
	}
	return true
}

// histogramRate implements rate and increase.
func histogramRate(w *rangeWorker, k int, c *column) {
	b := w.bounds[k]
	if b.to-b.from < 2 {
		return
	}
	h, first := c.newHistogram(w.first+k-c.first), w.histograms[b.from]
	w.histograms[b.to-1].CopyTo(h)
	subtract(h, first)
	h.CounterResetHint = histogram.GaugeType
	seriesutil.CompactHistogram(h).Mul(w.factor(k, first.Count, h.Count))
}

// factors returns the factor of each step for a counter that is far from zero.
func (w *rangeWorker) factors() []float64 {
	r := &w.rates
	if r.version == w.version {
		return r.factors
	}
	r.version, r.factors = w.version, resize(r.factors, len(w.bounds))
	// With regular scrapes, the factors repeat. The period is a multiple of the usual ratios
	// between the step and the scrape interval.
	const period = 12
	shift := period * w.ends.interval
	for k, b := range w.bounds {
		if b.to-b.from < 2 {
			continue
		}
		if p := w.bounds[max(k-period, 0)]; k >= period && p.to-p.from == b.to-b.from &&
			w.times[p.from]+shift == w.times[b.from] && w.times[p.to-1]+shift == w.times[b.to-1] {
			r.factors[k] = r.factors[k-period]
		} else {
			r.factors[k] = w.factor(k, 0, 0)
		}
	}
	return r.factors
}

// factor returns the factor that extends the increase between the first and last sample of window
// k to the whole window. first is the value of the first sample.
func (w *rangeWorker) factor(k int, first, increase float64) float64 {
	b, end := w.bounds[k], w.ends.time(w.first+k)
	from, to := w.times[b.from], w.times[b.to-1]
	head, sampled, tail := float64(from-(end-w.width))/1000, float64(to-from)/1000, float64(end-to)/1000
	// If a sample is missing at either end, assume that the series starts or ends half an interval
	// beyond its outermost sample.
	interval := sampled / float64(b.to-b.from-1)
	threshold := interval * 1.1
	if head >= threshold {
		head = interval / 2
	}
	if tail >= threshold {
		tail = interval / 2
	}
	if increase > 0 && first >= 0 { // Do not extrapolate a counter below zero.
		if sinceZero := sampled * (first / increase); sinceZero < head {
			head = sinceZero
		}
	}
	factor := (sampled + head + tail) / sampled
	if w.call.name == "rate" {
		factor /= w.call.width.Seconds()
	}
	return factor
}

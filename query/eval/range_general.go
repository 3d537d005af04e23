// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
)

// generalState holds a segment in the form that the engine's range functions take.
type generalState struct {
	function promql.FunctionCall
	scalars  []promql.Vector
	helper   promql.EvalNodeHelper
	input    [1]promql.Series

	floats       []promql.FPoint
	histograms   []promql.HPoint
	floatsBefore []int32 // for each sample, and for the end
	// steadySince has, for each sample, the first index from which all samples up to it are counter
	// histograms with the same bounds and without a reset.
	steadySince []int32
}

// applyGeneral sets the current steps of c with the engine's function, which handles any samples.
func (w *rangeWorker) applyGeneral(ls labels.Labels, c *column) {
	r, g := w.call, &w.general
	if g.function == nil {
		g.function = promql.FunctionCalls[r.name]
		for _, v := range r.numbers {
			g.scalars = append(g.scalars, promql.Vector{{F: v}})
		}
	}
	w.splitByType()
	g.input[0].Metric = ls
	for k, b := range w.bounds {
		i := w.first + k - c.first
		if c.values[i] = absent; b.from == b.to {
			continue
		}
		if r.steady != nil && len(w.histograms) > 0 && g.steadySince[b.to-1] <= b.from {
			r.steady(w, k, c)
			continue
		}
		w.spend(b)
		from, to := g.floatsBefore[b.from], g.floatsBefore[b.to]
		g.input[0].Floats, g.input[0].Histograms = g.floats[from:to], g.histograms[b.from-from:b.to-to]
		g.helper.Ts = r.grid.time(w.first + k)
		out, warnings := g.function(g.scalars, g.input[:], r.args, &g.helper)
		if g.helper.Out = out[:0]; warnings != nil {
			w.warnings.Merge(warnings)
		}
		switch {
		case len(out) == 0:
		case out[0].H != nil:
			out[0].H.CopyTo(c.newHistogram(i))
		default:
			c.values[i] = out[0].F
		}
	}
}

// splitByType converts the current segment. It looks for counter resets of histograms once per
// sample, where the engine would do so once per sample and step.
func (w *rangeWorker) splitByType() {
	g := &w.general
	g.floats, g.histograms, g.floatsBefore = g.floats[:0], g.histograms[:0], append(g.floatsBefore[:0], 0)
	for i, t := range w.times {
		if len(w.histograms) > 0 && w.histograms[i] != nil {
			g.histograms = append(g.histograms, promql.HPoint{T: t, H: w.histograms[i]})
		} else {
			g.floats = append(g.floats, promql.FPoint{T: t, F: w.values[i]})
		}
		g.floatsBefore = append(g.floatsBefore, int32(len(g.floats)))
	}
	if w.call.steady == nil {
		return
	}
	g.steadySince = resize(g.steadySince, len(w.histograms))
	since := 0
	for i, h := range w.histograms {
		switch {
		case h == nil || h.CounterResetHint == histogram.GaugeType:
			since = i + 1
		case since == i || !sameBounds(h, w.histograms[i-1]) || h.DetectReset(w.histograms[i-1]):
			since = i
		default:
			h.CounterResetHint = histogram.NotCounterReset
		}
		g.steadySince[i] = int32(since)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"
)

// compileCall compiles a function of a range selector.
func (p *Plan) compileCall(e *parser.Call) *node {
	f, known := functions[e.Func.Name]
	if !known {
		return nil
	}
	m, ok := e.Args[0].(*parser.MatrixSelector)
	if !ok {
		return nil
	}
	n := p.compileSelector(m.VectorSelector.(*parser.VectorSelector), m.Range, f)
	if n == nil || f.keepsName {
		return n
	}
	out := &node{start: n.start}
	if f.wantsCounter {
		out.start = warnAboutGauges(n, m)
	}
	if out.labels, ok = withoutNames(n.labels); !ok {
		return nil
	}
	return out
}

// warnAboutGauges extends the evaluator of n with the engine's annotation for a series that is not
// named like a counter.
func warnAboutGauges(n *node, m *parser.MatrixSelector) func(*Run) evaluator {
	return func(r *Run) evaluator {
		eval, checked := n.start(r), ""
		return func(i int, column []float64) {
			eval(i, column)
			name := n.labels[i].Get(model.MetricNameLabel)
			if name == checked || name == "" || countPoints(column) == 0 {
				return
			}
			checked = name
			if !slices.ContainsFunc([]string{"_total", "_sum", "_count", "_bucket"}, func(s string) bool { return strings.HasSuffix(name, s) }) {
				r.Warnings.Add(annotations.NewPossibleNonCounterInfo(name, m.PositionRange()))
			}
		}
	}
}

// compileSelector returns a node that applies f to the samples of the given duration before each
// step. It keeps the labels.
func (p *Plan) compileSelector(v *parser.VectorSelector, width time.Duration, f function) *node {
	if v.Timestamp != nil || v.Anchored || v.Smoothed || width <= 0 || width%time.Millisecond != 0 || v.OriginalOffset%time.Millisecond != 0 {
		return nil
	}
	series := p.selected[v.PosRange]
	n := &node{labels: make([]labels.Labels, len(series))}
	for i, s := range series {
		n.labels[i] = s.Labels()
	}
	n.start = func(r *Run) evaluator {
		end := r.first - v.OriginalOffset.Milliseconds()
		w := &window{function: f, width: width.Milliseconds(), seconds: width.Seconds(), lastEnd: end + int64(r.steps-1)*r.step}
		return func(i int, column []float64) {
			if r.fail(r.ctx.Err()); r.err == nil {
				w.reset(series[i])
				r.slide(w, end, column)
			}
		}
	}
	return n
}

// slide fills a column. The window of its first step ends at end.
func (r *Run) slide(w *window, end int64, column []float64) {
	var points, total, read, widest int
	for i := range column {
		w.start = end - w.width
		if w.readTo < end {
			if err := w.read(r.ctx, end); err != nil {
				r.fail(err)
				return
			}
		}
		times, from, to := w.times, w.from, w.to
		for to < len(times) && times[to] <= end {
			to++
		}
		for from < to && times[from] <= w.start {
			from++
		}
		read += to - max(from, w.to)
		w.from, w.to, end = from, to, end+r.step
		if from == to {
			if to == len(times) && w.readTo == math.MaxInt64 { // The series has ended.
				blank(column[i:])
				break
			}
			column[i] = absent
			continue
		}
		total, widest = total+to-from, max(widest, to-from)
		if column[i] = w.apply(w); !isAbsent(column[i]) {
			points++
		}
	}
	if w.seesMarkers {
		total, read, widest = points, points, 0
	}
	r.TotalSamples, r.SamplesRead = r.TotalSamples+int64(total), r.SamplesRead+int64(read)
	r.held, w.widest = r.held+max(widest-w.widest, 0), max(widest, w.widest)
	if r.hold(points); w.overflowed {
		r.fail(ErrUnsupported)
	}
}

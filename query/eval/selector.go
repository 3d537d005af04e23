// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// usualInterval is the assumed time between samples for the cost of a vector.
const usualInterval = 30 * time.Second

// seekCost is the number of samples in a chunk that precede the first step, on average.
const seekCost = 60

// maxScratchSeries limits the queries that keep groups and columns in the arena. Larger ones would
// gain little, and the arena would keep their memory while it is idle.
const maxScratchSeries = 2048

// maxScratchPoints limits the discarded columns that the arena keeps alive during an evaluation.
const maxScratchPoints = 1 << 19

// maxTimeShift keeps the offset that follows from @ within a time.Duration. It is 139 years.
const maxTimeShift = 1 << 42

// selected is the input from a selector.
type selected struct {
	series       []storage.Series
	warnings     annotations.Annotations
	offset       time.Duration
	skipsBuckets bool
	// floatsOnly is set if a histogram needs the engine. If that skips the buckets, it derives the
	// reset hints from the samples that it happens to visit, so they must only be used to detect resets.
	floatsOnly bool
}

// selected returns the input from n. ok is false if it is left to the engine.
func (e *evaluator) selected(n *parser.VectorSelector, g *grid, anyHints bool) (in selected, ok bool) {
	in = selected{offset: n.OriginalOffset, skipsBuckets: n.SkipHistogramBuckets, floatsOnly: n.SkipHistogramBuckets && !anyHints}
	at := n.Timestamp
	if at != nil {
		if g.steps > 1 || g.inSubquery || *at < g.start-maxTimeShift || *at > g.start+maxTimeShift {
			return in, false
		}
		in.offset += time.Duration(g.start-*at) * time.Millisecond
	}
	in.series, in.warnings = e.Selected(n)
	return in, !in.floatsOnly || e.ignoresValues // Otherwise histograms are to be expected.
}

// source returns the vector for the series of in, without a stage that reads them.
func (e *evaluator) source(in selected, g *grid, width time.Duration) *vector {
	series := in.series
	total := e.series + int64(len(series))
	if total > maxScratchSeries || total*int64(g.steps) > maxScratchPoints {
		e.scratch = nil
	}
	read := width.Milliseconds() + int64(g.steps-1)*min(width.Milliseconds(), g.interval)
	v := &vector{grid: g, labels: seriesutil.Make[labels.Labels](e.arena, len(series)), cost: int(read / usualInterval.Milliseconds())}
	if g.steps > 1 {
		v.cost += seekCost
	}
	for i, s := range series {
		v.labels[i] = s.Labels()
	}
	v.stages = []stage{{finish: func() {
		e.warnings.Merge(in.warnings)
		e.series += int64(len(series))
	}}}
	return v
}

func (e *evaluator) instantSelector(n *parser.VectorSelector, g *grid) *vector {
	in, ok := e.selected(n, g, false)
	if !ok || !isWindow(e.lookback) {
		return nil
	}
	return e.latest(in, g, true, (*window).selectLatest)
}

// timestamp evaluates the function of that name.
func (e *evaluator) timestamp(n *parser.Call, g *grid) *vector {
	before := e.held
	if s, ok := n.Args[0].(*parser.VectorSelector); ok {
		in, _ := e.selected(s, g, true)
		if s.Timestamp != nil || !isPlain(s) || !isWindow(e.lookback) {
			return nil
		}
		v := e.dropNames(e.latest(in, g, false, (*window).selectTimes))
		return e.mapPoints(v, before, scalars{}, func(*worker) func(int, *column) { return func(int, *column) {} })
	}
	return e.mapPoints(e.dropNames(e.evalPresence(&n.Args[0], g)), before, scalars{}, func(*worker) func(int, *column) {
		return func(_ int, c *column) {
			for i := range c.values {
				if c.hasPoint(i) {
					c.values[i] = float64(g.time(c.first+i)) / 1000
				}
			}
			c.dropHistograms()
		}
	})
}

// latest returns the vector of the points that pick derives from the last sample within the
// lookback. isHeld is false if the engine reads them one step at a time.
func (e *evaluator) latest(in selected, g *grid, isHeld bool, pick func(*window, *column)) *vector {
	v := e.source(in, g, e.lookback)
	var (
		total   atomic.Int64
		windows []*window
	)
	return v.then(stage{
		start: func(worker *worker) func(int, *column) {
			w := e.newWindow(worker, in, g, e.lookback)
			w.keepsMarkers, windows = true, append(windows, w)
			return func(i int, c *column) {
				for w.open(in.series[i]); w.next(); {
					pick(w, c)
				}
				size := int64(c.samples())
				e.checkLimit(int(total.Add(size)))
				if w.samples.EnablePerStepStats {
					countSelected(w.samples, c, 1)
				} else {
					w.samples.TotalSamples += size
					w.samples.SamplesRead += size
				}
			}
		},
		finish: func() {
			if isHeld {
				e.holdResult(e.held, int(total.Load()))
			}
			for _, w := range windows {
				AddSamples(g.samples, w.samples)
			}
		},
	})
}

// selectLatest appends the last sample of each window to c.
func (w *window) selectLatest(c *column) {
	out, values := c.extend(w.first, w.end), w.values
	for i, b := range w.bounds {
		if b.from < b.to {
			out[i] = values[b.to-1]
		} else {
			out[i] = absent
		}
	}
	if len(w.histograms) == 0 {
		return
	}
	for i, b := range w.bounds {
		if b.from < b.to && w.histograms[b.to-1] != nil {
			w.histograms[b.to-1].CopyTo(c.newHistogram(w.first + i - c.first))
		}
	}
}

// selectTimes appends the time of the last sample of each window to c, in seconds.
func (w *window) selectTimes(c *column) {
	out := c.extend(w.first, w.end)
	for i, b := range w.bounds {
		out[i] = absent
		last := b.to - 1
		if last >= b.from && (!isAbsent(w.values[last]) || len(w.histograms) > 0 && w.histograms[last] != nil) {
			out[i] = float64(w.times[last]) / 1000
		}
	}
}

// subquery returns the vector for the inner expression of n.
func (e *evaluator) subquery(n *parser.SubqueryExpr, g *grid) *vector {
	interval, offset := n.Step.Milliseconds(), n.OriginalOffset.Milliseconds()
	if interval == 0 {
		interval = e.Engine.NoStepSubqueryIntervalFn(n.Range.Milliseconds())
	}
	// The steps are the multiples of the interval after the start of the first window.
	after, end := g.start-offset-n.Range.Milliseconds(), g.time(g.steps-1)-offset
	start := after - (after%interval+interval)%interval + interval
	if end < start {
		return nil
	}
	e.allocate(sampleBytes * int((end-start)/interval)) // for the statistics of each step
	inner := newGrid(start, end, interval, true)
	inner.inSubquery = true
	e.addStatistics = append(e.addStatistics, func() {
		consumer := stats.SubqueryConsumer{Start: g.start, Interval: g.interval, NumSteps: g.steps, Offset: offset, Range: n.Range.Milliseconds()}
		g.samples.MergeTotalSamplesFromSubquery(inner.samples, consumer)
		g.samples.MergeSamplesReadFromSubquery(inner.samples, consumer)
	})
	return e.eval(&n.Expr, inner)
}

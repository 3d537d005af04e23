// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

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

// selector returns the vector for the series of n, without a stage that reads them.
func (e *evaluator) selector(n *parser.VectorSelector, g *grid, width time.Duration) (*vector, []storage.Series) {
	series, warnings := e.Selected(n)
	if total := e.series + int64(len(series)); total > maxScratchSeries || total*int64(g.steps) > maxScratchPoints {
		e.scratch = nil
	}
	read := width.Milliseconds() + int64(g.steps-1)*min(width.Milliseconds(), g.interval)
	v := &vector{grid: g, labels: seriesutil.Make[labels.Labels](e.arena, len(series)), cost: int(read / usualInterval.Milliseconds())}
	if g.steps > 1 { // Rules stay on one CPU, which costs less in total.
		v.cost += seekCost
	}
	for i, s := range series {
		v.labels[i] = s.Labels()
	}
	v.stages = []stage{{finish: func() {
		e.warnings.Merge(warnings)
		e.series += int64(len(series))
	}}}
	return v, series
}

func (e *evaluator) instantSelector(n *parser.VectorSelector, g *grid) *vector {
	if !isWindow(e.lookback) {
		return nil
	}
	v, series := e.selector(n, g, e.lookback)
	var (
		total   atomic.Int64
		windows []*window
	)
	return v.then(stage{
		start: func(worker *worker) func(int, *column) {
			w := e.newWindow(worker, g, e.lookback, n.OriginalOffset)
			w.keepsMarkers, windows = true, append(windows, w)
			return func(i int, c *column) {
				for w.open(series[i]); w.next(); {
					w.selectLatest(c)
				}
				size := int64(c.samples())
				if e.checkLimit(int(total.Add(size))); w.samples.EnablePerStepStats {
					countSelected(w.samples, c, 1)
				} else {
					w.samples.TotalSamples += size
					w.samples.SamplesRead += size
				}
			}
		},
		finish: func() {
			e.holdResult(e.held, int(total.Load()))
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
	e.subqueries = append(e.subqueries, subquery{n, inner, g})
	return e.eval(&n.Expr, inner)
}

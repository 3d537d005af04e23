// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// rangeCall is a call of a function of a range selector or a subquery.
type rangeCall struct {
	*evaluator
	rangeFunction
	name          string
	args, scalars parser.Expressions // all arguments as the engine passes them, and the scalar ones
	numbers       []float64          // the values of scalars
	width         time.Duration
	grid          *grid

	labels   []labels.Labels // of the input
	selected                 // A subquery has only the offset.
	inner    *grid           // of a subquery

	workers       []*rangeWorker
	sizes         []seriesSize
	input, output atomic.Int64 // samples in the results of the subquery and of the call
}

// seriesSize holds the samples of one series in its widest and last window, and in the result.
type seriesSize struct{ widest, last, result int32 }

func (e *evaluator) rangeFunction(n *parser.Call, g *grid) *vector {
	r := &rangeCall{evaluator: e, rangeFunction: rangeFunctions[n.Func.Name], name: n.Func.Name, grid: g}
	index := slices.IndexFunc(n.Args, isRange)
	r.args, r.scalars = slices.Clone(n.Args), slices.Delete(slices.Clone(n.Args), index, index+1)
	if needsStartTimestamps(n, e.Engine) {
		return nil
	}
	r.numbers = constants(r.scalars)
	var v *vector
	switch arg := n.Args[index].(type) {
	case *parser.MatrixSelector:
		s := arg.VectorSelector.(*parser.VectorSelector)
		in, ok := e.selected(s, g, r.detectsResets)
		if !ok {
			return nil
		}
		s.Offset, r.selected, r.width = in.offset, in, arg.Range
		v = e.source(in, g, r.width)
	case *parser.SubqueryExpr:
		if v = e.subquery(arg, g); v == nil {
			return nil
		}
		r.width, r.offset, r.inner = arg.Range, arg.OriginalOffset, v.grid
		r.args[index] = &parser.MatrixSelector{Range: r.width, VectorSelector: &parser.VectorSelector{Offset: r.offset}}
	}
	r.labels, r.sizes = v.labels, seriesutil.Make[seriesSize](e.arena, len(v.labels))
	v.grid, v.miscounted = g, v.miscounted || len(r.scalars) > 0
	if v.then(stage{r.start, r.finish}); r.keepsName {
		return v
	}
	return e.dropNames(v)
}

func (r *rangeCall) start(worker *worker) func(int, *column) {
	w := &rangeWorker{window: r.newWindow(worker, r.selected, r.grid, r.width), call: r}
	r.workers = append(r.workers, w)
	if r.inner == nil {
		return func(i int, c *column) { w.process(i, r.selected.series[i], c) }
	}
	input := &columnSeries{grid: r.inner, column: &column{}}
	return func(i int, c *column) {
		r.input.Add(int64(c.samples()))
		input.column.reset()
		input.column.copyFrom(c)
		for _, h := range input.column.histograms {
			if h != nil { // A subquery skips and repeats samples.
				h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, false)
			}
		}
		c.reset()
		w.process(i, input, c)
	}
}

func (r *rangeCall) finish() {
	for _, n := range r.scalars {
		r.holdScalar(n, r.grid)
	}
	for _, s := range r.sizes {
		r.reach(max(int(s.widest), int(s.last)+int(s.result)))
		r.held += int(s.result)
	}
	if r.held -= int(r.input.Load()); r.inner == nil {
		for _, w := range r.workers {
			AddSamples(r.grid.samples, w.samples)
		}
	}
}

// rangeWorker is one goroutine's state for a rangeCall.
type rangeWorker struct {
	*window
	call *rangeCall

	counts      windowCounts
	sizesBefore []int
	rates       rateState
	sums        runningSums
	axes        axisCache
	buffer      []float64 // for the function's own use
	general     generalState
	checkedName string
	visited     int // samples since the last interrupt
}

// spend must be called for each window whose samples are all visited.
func (w *rangeWorker) spend(b bounds) {
	w.visited += int(b.to - b.from)
	if w.visited > runCost {
		w.call.interrupt()
		w.visited = 0
	}
}

// process sets c to the result for the series s with index i.
func (w *rangeWorker) process(i int, s storage.Series, c *column) {
	r, size := w.call, seriesSize{}
	for w.open(s); w.next(); {
		counts := w.count()
		if size.widest = max(size.widest, int32(counts.widest)); w.end == w.ends.steps {
			size.last = int32(counts.last)
		}
		out := c.extend(w.first, w.end)
		if len(w.histograms) > 0 || r.floats == nil || !r.floats(w, out) {
			w.applyGeneral(r.labels[i], c)
		}
	}
	floats := c.countFloats()
	size.result = int32(floats + histogramSamples(c.histograms...))
	// This only stops early; finish has the exact count. Above a subquery, r.held may include
	// operands that the engine would have released.
	if r.sizes[i] = size; r.inner == nil {
		r.checkLimit(int(r.output.Add(int64(size.result))))
	}
	if r.extrapolates && floats > 0 {
		w.checkCounter(r.labels[i])
	}
}

// windowCounts sums up the windows of a segment, in samples.
type windowCounts struct {
	version                   int // of the layout, if the counts hold for any floats with it
	total, read, widest, last int
}

// count adds the current segment to the statistics.
func (w *rangeWorker) count() windowCounts {
	hasHistograms, perStep := len(w.histograms) > 0, w.samples.EnablePerStepStats
	if w.counts.version != w.version || hasHistograms || perStep {
		if w.counts = w.recount(); !hasHistograms {
			w.counts.version = w.version
		}
	}
	w.samples.TotalSamples += int64(w.counts.total)
	w.samples.SamplesRead += int64(w.counts.read)
	return w.counts
}

func (w *rangeWorker) recount() (c windowCounts) {
	before := append(w.sizesBefore[:0], 0)
	for i, h := range w.histograms {
		before = append(before, before[i]+max(1, histogramSamples(h)))
	}
	w.sizesBefore = before
	seen := 0 // A sample is read only by the first step that has it.
	if w.first > 0 {
		seen, _ = slices.BinarySearch(w.times, w.ends.time(w.first-1)+1)
	}
	for i, b := range w.bounds {
		from, unseen, to := int(b.from), max(int(b.from), seen), int(b.to)
		if seen = to; len(before) > 1 {
			from, unseen, to = before[from], before[unseen], before[to]
		}
		c.total, c.read, c.widest, c.last = c.total+to-from, c.read+to-unseen, max(c.widest, to-from), to-from
		if w.samples.EnablePerStepStats {
			w.samples.TotalSamplesPerStep[w.first+i] += int64(to - from)
			w.samples.SamplesReadPerStep[w.first+i] += int64(to - unseen)
		}
	}
	return c
}

// checkCounter adds the engine's annotation for a series that does not look like a counter.
func (w *rangeWorker) checkCounter(ls labels.Labels) {
	switch name := ls.Get(model.MetricNameLabel); {
	case name == "" || name == w.checkedName:
	case w.call.Engine.EnableTypeAndUnitLabels:
		if t := model.MetricType(ls.Get(model.MetricTypeLabel)); t != model.MetricTypeCounter && t != model.MetricTypeHistogram {
			w.warnings.Add(annotations.NewPossibleNonCounterLabelInfo(name, string(t), w.call.args[0].PositionRange()))
		}
	default:
		w.checkedName = name
		if !slices.ContainsFunc([]string{"_total", "_sum", "_count", "_bucket"}, func(s string) bool { return strings.HasSuffix(name, s) }) {
			w.warnings.Add(annotations.NewPossibleNonCounterInfo(name, w.call.args[0].PositionRange()))
		}
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"math"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/query/eval"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// dimensions counts the steps, series and labels of a statement. They give a coarse size for the
// memory that is allocated before streaming reports it or the engine counts samples. The counts are
// floats, because their products can overflow.
type dimensions struct {
	plan      *plan
	forEngine bool // Only then are samples read.

	series, points        float64 // selected, if no series has gaps
	nodeSteps, nodeSeries float64 // summed over all nodes
	subquerySteps         float64 // that may have no sample
	subqueryBytes         float64 // independent of the samples
	labelBytes            float64 // mean of the selector with the largest labels
	scratchBytes          float64 // the most that one operator of the engine allocates up front

	// A short query can create huge labels in one uninterruptible loop.
	newValueBytes map[string]float64 // per series, by label name
	newLabelBytes float64            // in total
	countsValues  bool
	textBytes     float64 // per sample, if count_values prints histograms

	// fixesTime is set if the engine copies series to all steps, which is uninterruptible too.
	fixesTime bool
	smoothed  map[parser.Expr]smoothedSelector
}

// Rough sizes in bytes.
const (
	streamedStepBytes   = 48 // per node and goroutine
	streamedSeriesBytes = 32 // per node
	engineSeriesBytes   = 200
	engineSampleBytes   = 24  // includes the spare capacity of slices
	sampleMarginBytes   = 6   // the part of engineSampleBytes that long slices do not need
	subqueryStepBytes   = 80  // the buffers for one series, per step that has a sample
	subqueryStatsBytes  = 16  // per step
	histogramTextBytes  = 200 // of the two buckets that count as one sample
	iteratorBytes       = 3 << 10
)

func (p *plan) dimensions(forEngine bool) *dimensions {
	d, s := &dimensions{plan: p, forEngine: forEngine}, &p.statement
	d.newValueBytes, d.smoothed = map[string]float64{}, map[parser.Expr]smoothedSelector{}
	span := max(0, float64(s.End.Sub(s.Start).Milliseconds()))
	d.add(s.Expr, span, math.Floor(span/float64(max(s.Interval.Milliseconds(), 1)))+1)
	return d
}

// streamingBytes returns the memory that streaming does not report.
func (d *dimensions) streamingBytes(workers int) int64 {
	n := max(1, min(float64(workers), d.series))
	buffers := min(d.points*floatBytes, (n-1)*eval.WorkerBytes)
	return toBytes(n*d.nodeSteps*streamedStepBytes + d.nodeSeries*streamedSeriesBytes + d.newLabelBytes + buffers)
}

// engineBytes returns the memory that the engine needs apart from the samples that it counts.
func (d *dimensions) engineBytes() int64 {
	bytes := d.series*engineSeriesBytes + d.subqueryBytes + d.scratchBytes + d.newLabelBytes
	for _, s := range d.smoothed {
		bytes += d.plan.smoothedBytes(s)
	}
	return toBytes(bytes)
}

// sampleBytes returns the memory for each sample that the engine counts.
func (d *dimensions) sampleBytes() float64 {
	if d.countsValues { // Each sample may become a series.
		return engineSampleBytes + d.textBytes + math.Floor(d.newLabelBytes/max(d.series, 1))
	}
	return engineSampleBytes
}

// add counts n, whose steps span the given milliseconds. It returns the series selected below n.
func (d *dimensions) add(n parser.Node, span, steps float64) (series float64) {
	switch n := n.(type) {
	case *parser.StepInvariantExpr:
		span = 0
	case *parser.SubqueryExpr:
		step := n.Step.Milliseconds()
		if n.Step == 0 {
			step = d.plan.engine.engineOpts.NoStepSubqueryIntervalFn(n.Range.Milliseconds())
		}
		span += float64(n.Range.Milliseconds())
		steps = span/float64(max(step, 1)) + 1
		d.subqueryBytes += steps * subqueryStatsBytes
		// The function vector has a sample at every step.
		if contains(n.Expr, func(n parser.Node) bool { call, ok := n.(*parser.Call); return ok && call.Func.Name == "vector" }) {
			d.subqueryBytes += steps * subqueryStepBytes
		} else {
			d.subquerySteps += steps
		}
	}
	var last float64 // The series of the last child.
	for child := range parser.ChildrenIter(n) {
		last = d.add(child, span, steps)
		series += last
	}
	switch n := n.(type) {
	case *parser.MatrixSelector:
		delete(d.smoothed, n.VectorSelector)
		return series
	case *parser.ParenExpr, *parser.SubqueryExpr, *parser.StringLiteral:
		return series
	case *parser.StepInvariantExpr:
		d.fixesTime = d.fixesTime || series > 1
	case *parser.VectorSelector:
		s := d.plan.selections[n]
		series = float64(len(s.series))
		d.series, d.points = d.series+series, d.points+series*steps
		d.labelBytes = max(d.labelBytes, float64(s.labelBytes)/max(series, 1))
		if n.Smoothed && span > 0 {
			d.smoothed[n] = smoothedSelector{s.series, steps, span / max(steps-1, 1)}
		}
	case *parser.AggregateExpr:
		if n.Op == parser.COUNT_VALUES { // One step may copy the label name for each series.
			nameBytes := float64(len(stringOf(n.Param)))
			d.countsValues, d.scratchBytes = true, max(d.scratchBytes, series*nameBytes)
			if d.histogramBytes(n.Expr) > 0 {
				d.textBytes = histogramTextBytes
			}
		}
		if n.Param == nil && !n.Without && len(n.Grouping) == 0 {
			series = min(series, 1)
		}
	case *parser.BinaryExpr:
		if n.VectorMatching != nil && !n.Op.IsSetOperator() {
			d.addJoin(n, series-last, last)
		}
	case *parser.Call:
		d.addCall(n, max(series, 1))
	}
	d.nodeSteps, d.nodeSeries = d.nodeSteps+steps, d.nodeSeries+series
	return series
}

// addJoin counts one step, in which each match copies both label sets and the sample of the "one" side.
func (d *dimensions) addJoin(n *parser.BinaryExpr, left, right float64) {
	bytes := 2 * (left + right) * d.labelBytes
	switch n.VectorMatching.Card {
	case parser.CardManyToOne:
		bytes += left * d.histogramBytes(n.RHS)
	case parser.CardOneToMany:
		bytes += right * d.histogramBytes(n.LHS)
	}
	d.scratchBytes = max(d.scratchBytes, bytes)
}

// histogramBytes returns the size of the largest histogram with which a series below n starts, or 0.
func (d *dimensions) histogramBytes(n parser.Node) (bytes float64) {
	call, isCall := n.(*parser.Call)
	if !d.forEngine || isCall && strings.HasPrefix(call.Func.Name, "histogram_") { // These return floats.
		return 0
	}
	if v, ok := n.(*parser.VectorSelector); ok {
		var it chunkenc.Iterator
		for _, s := range d.plan.selections[v].series {
			if d.plan.ctx.Err() != nil { // The engine reports the error.
				break
			}
			d.plan.task.Yield(d.plan.ctx)
			it = s.Iterator(it)
			if size := readbudget.SampleBytes(it, it.Next()); size > floatBytes {
				bytes = max(bytes, float64(size))
			}
		}
	}
	for child := range parser.ChildrenIter(n) {
		bytes = max(bytes, d.histogramBytes(child))
	}
	return bytes
}

func (d *dimensions) addCall(n *parser.Call, series float64) {
	switch n.Func.Name {
	case "timestamp", "start_timestamp": // These read all series of a selector at once.
		if _, ok := n.Args[0].(*parser.VectorSelector); ok {
			d.scratchBytes = max(d.scratchBytes, series*iteratorBytes)
		}
	case "absent", "absent_over_time": // These turn matchers into labels.
		for _, m := range slices.Concat(parser.ExtractSelectors(n)...) {
			if m.Type == labels.MatchEqual {
				d.addLabel(m.Name, float64(len(m.Value)), 1)
			}
		}
	case "label_replace", "label_join":
		target, text, sources, copies := stringOf(n.Args[1]), stringOf(n.Args[2]), n.Args[3:], 1
		if n.Func.Name == "label_replace" {
			sources, copies = sources[:1], strings.Count(text, "$")
		}
		var bytes float64
		for _, source := range sources {
			bytes += float64(len(text)) + float64(copies)*d.valueBytes(stringOf(source))
		}
		d.addLabel(target, bytes, series)
	}
}

// addLabel counts a label that the query adds to the given number of series.
func (d *dimensions) addLabel(name string, valueBytes, series float64) {
	bytes := min(valueBytes+float64(len(name)), math.MaxUint32)
	d.newValueBytes[name] = max(d.newValueBytes[name], bytes)
	d.newLabelBytes, d.labelBytes = d.newLabelBytes+series*bytes, max(d.labelBytes, bytes)
}

// valueBytes returns the usual size of the values of a label.
func (d *dimensions) valueBytes(name string) float64 {
	bytes := max(1, d.newValueBytes[name])
	for _, s := range d.plan.ordered {
		if len(s.series) > 0 {
			bytes = max(bytes, float64(len(s.series[len(s.series)/2].Labels().Get(name))))
		}
	}
	return bytes
}

func stringOf(e parser.Expr) string {
	if s, ok := e.(*parser.StringLiteral); ok {
		return s.Val
	}
	return ""
}

// smoothedSelector is an instant selector with the modifier smoothed. The engine evaluates it
// without the sample limit and without checkpoints, so its points must be reserved in advance.
type smoothedSelector struct {
	series          []storage.Series
	steps, interval float64 // interval is in milliseconds
}

// smoothedBytes reads the series of s, because short-lived series have points at only a few steps.
func (p *plan) smoothedBytes(s smoothedSelector) (bytes float64) {
	reach := max(float64(p.statement.LookbackDelta.Milliseconds()), s.interval)
	var it chunkenc.Iterator
	for i := 0; i < len(s.series) && p.ctx.Err() == nil; i++ {
		p.task.Yield(p.ctx)
		it = s.series[i].Iterator(it)
		covered, previous, pointBytes := 0.0, math.Inf(-1), int64(engineSampleBytes)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			t := float64(it.AtT())
			covered, previous = covered+min(t-previous, reach), t
			pointBytes = max(pointBytes, readbudget.SampleBytes(it, kind))
		}
		bytes += min(s.steps, covered/s.interval) * float64(pointBytes)
	}
	return bytes
}

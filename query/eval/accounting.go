// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/stats"
)

// This file counts samples as the engine does, although few of them are in memory at a time. So
// --query.max-samples rejects the same queries as in Prometheus, and the statistics are the same.

// sampleBytes is the size of a float sample, which is the engine's unit for histograms too.
const sampleBytes = 16

// histogramSamples returns the size of histograms in a series. It skips nil.
func histogramSamples(all ...*histogram.FloatHistogram) (n int) {
	for _, h := range all {
		if h != nil {
			n += (h.Size() + 8) / sampleBytes
		}
	}
	return n
}

// reach records that the engine would hold n samples in addition to e.held.
func (e *evaluator) reach(n int) {
	e.checkLimit(n)
	e.peak = max(e.peak, e.held+n)
}

// checkLimit is like reach, but records nothing, so workers may call it.
func (e *evaluator) checkLimit(n int) {
	if e.held+n > e.Engine.MaxSamples {
		check(promql.ErrTooManySamples("query execution"))
	}
}

// holdScalar accounts for the evaluation of a simple scalar.
func (e *evaluator) holdScalar(n parser.Expr, g *grid) {
	e.reach(scalarPeak(n, g.steps))
	e.held += g.steps
}

// holdResult accounts for a node that replaces its operands with a result of n samples. before is
// the value of e.held before the operands were evaluated.
func (e *evaluator) holdResult(before, n int) {
	e.held = before + n
	e.peak = max(e.peak, e.held)
}

// stepCounts counts the samples of a node that the engine evaluates step by step, which are the
// operators and the functions of instant vectors.
type stepCounts struct {
	// The slices hold the difference to the previous step, because most columns have no gaps.
	in, out []int
	result  int
}

func newStepCounts(g *grid) *stepCounts {
	return &stepCounts{in: make([]int, g.steps+1), out: make([]int, g.steps+1)}
}

func (s *stepCounts) addInput(c *column) { countPoints(s.in, c, false) }

func (s *stepCounts) addOutput(c *column) {
	s.result += countPoints(s.out, c, true) + histogramSamples(c.histograms...)
}

// countPoints adds the points of c to differences, and returns the number of floats.
func countPoints(differences []int, c *column, withSizes bool) (floats int) {
	d := differences[c.first : c.end()+1]
	if floats = c.countFloats(); floats == len(c.values) {
		d[0]++
		d[floats]--
		return floats
	}
	for i := range c.values {
		if !c.hasPoint(i) {
			continue
		}
		n := 1
		if h := c.histogram(i); h != nil && withSizes {
			n += h.Size() / sampleBytes
		}
		d[i] += n
		d[i+1] -= n
	}
	return floats
}

// holdSteps accounts for a node with the sum of the given counts and a number of scalar operands.
// At each step, the engine holds the operands, a copy of their points, and the result so far.
func (e *evaluator) holdSteps(before, scalars int, counts ...*stepCounts) {
	var in, out, outSoFar, result int
	for step := range len(counts[0].in) - 1 {
		for _, c := range counts {
			in, out = in+c.in[step], out+c.out[step]
		}
		outSoFar += out
		e.reach(scalars + in + outSoFar)
	}
	for _, c := range counts {
		result += c.result
	}
	e.holdResult(before, result)
}

// holdTable is like holdSteps for a node whose input is in counts, and whose result is t.
func (e *evaluator) holdTable(before, scalars int, counts *stepCounts, t *table) {
	for _, c := range t.columns {
		counts.addOutput(c)
	}
	e.holdSteps(before, scalars, counts)
}

// countInputs returns the counts for a node with the given operands.
func countInputs(operands ...*table) *stepCounts {
	counts := newStepCounts(operands[0].grid)
	for _, t := range operands {
		for _, c := range t.columns {
			counts.addInput(c)
		}
	}
	return counts
}

// countSelected adds sign times the points of c to the statistics, as for an instant selector. It
// returns their number.
func countSelected(s *stats.QuerySamples, c *column, sign int64) (points int64) {
	for i := range c.values {
		if c.hasPoint(i) {
			n := sign * int64(max(1, histogramSamples(c.histogram(i))))
			s.IncrementSamplesAtStep(c.first+i, n)
			s.IncrementSamplesReadAtStep(c.first+i, n)
			points++
		}
	}
	return points
}

// AddSamples adds the statistics of a further evaluation over the same steps to sum.
func AddSamples(sum, more *stats.QuerySamples) {
	sum.PeakSamples = max(sum.PeakSamples, more.PeakSamples)
	sum.TotalSamples += more.TotalSamples
	sum.SamplesRead += more.SamplesRead
	sum.TotalSeries += more.TotalSeries
	for i := range more.TotalSamplesPerStep {
		sum.TotalSamplesPerStep[i] += more.TotalSamplesPerStep[i]
		sum.SamplesReadPerStep[i] += more.SamplesReadPerStep[i]
	}
}

// statistics returns the statistics of the query, whose grid is g.
func (e *evaluator) statistics(g *grid) *stats.QuerySamples {
	for _, add := range slices.Backward(e.addStatistics) {
		add()
	}
	g.samples.PeakSamples, g.samples.TotalSeries = e.peak, e.series
	return g.samples
}

// groupBytes returns the memory of a group or of a series in a table, without its points.
func groupBytes(ls labels.Labels) int { return 250 + int(ls.ByteSize()) }

// allocate accounts for real memory. The caller of Evaluate reserves only a few words for each step
// and each series of a node.
func (e *evaluator) allocate(bytes int) {
	const granularity = 256 << 10
	if e.allocated.Add(int64(bytes)) < e.reserved.Load()+granularity {
		return
	}
	e.reserving.Lock()
	defer e.reserving.Unlock()
	total := e.allocated.Load()
	check(e.Reserve(total))
	e.reserved.Store(total)
}

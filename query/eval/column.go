// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"reflect"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// grid holds the steps of a query or subquery. Times are in milliseconds.
type grid struct {
	start, end, interval int64
	inSubquery           bool
	steps                int
	samples              *stats.QuerySamples // what the selectors on this grid have read
}

func newGrid(start, end, interval int64, perStepStats bool) *grid {
	g := &grid{start: start, end: end, interval: interval, steps: int((end-start)/interval) + 1, samples: stats.NewQuerySamples(perStepStats)}
	g.samples.InitStepTracking(start, end, interval)
	return g
}

func (g *grid) time(step int) int64 { return g.start + int64(step)*g.interval }

// stepFrom returns the first step at or after t, or the number of steps if there is none.
func (g *grid) stepFrom(t int64) int {
	switch {
	case t <= g.start:
		return 0
	case t > g.time(g.steps-1):
		return g.steps
	}
	return int((t-g.start-1)/g.interval) + 1
}

// absent marks the steps of a column that have no float. It is a signaling NaN, so no arithmetic
// produces it.
var absent = math.Float64frombits(value.StaleNaN)

func isAbsent(v float64) bool { return value.IsStaleNaN(v) }

// column holds the points of one series at consecutive steps. It covers only the steps at which the
// series exists, so short-lived series cost little.
type column struct {
	first  int       // the step of values[0]
	values []float64 // absent where there is a histogram
	// histograms has the same indexes as values, but may end earlier. The column owns them.
	histograms []*histogram.FloatHistogram
	spare      histogramPool
	// evaluator is set for the buffers of a pipeline, which account for their histograms as they grow.
	evaluator *evaluator
}

// end returns the step after the column's last one.
func (c *column) end() int { return c.first + len(c.values) }

func (c *column) histogram(i int) *histogram.FloatHistogram {
	if i < len(c.histograms) {
		return c.histograms[i]
	}
	return nil
}

// at returns the float at any step.
func (c *column) at(step int) float64 {
	i := step - c.first
	if i >= 0 && i < len(c.values) {
		return c.values[i]
	}
	return absent
}

// extent returns the first step of any of the columns, and the step after the last one.
func extent(columns []*column) (first, end int) {
	first = math.MaxInt
	for _, c := range columns {
		first, end = min(first, c.first), max(end, c.end())
	}
	return first, end
}

func (c *column) hasPoint(i int) bool { return !isAbsent(c.values[i]) || c.histogram(i) != nil }

// reset empties the column, and keeps its memory.
func (c *column) reset() {
	c.first, c.values = 0, c.values[:0]
	c.dropHistograms()
}

func (c *column) dropHistograms() {
	c.spare.put(c.histograms)
	c.histograms = c.histograms[:0]
}

// extend appends the steps from first to end, and returns their values for the caller to set.
func (c *column) extend(first, end int) []float64 {
	if len(c.values) == 0 {
		c.first = first
	}
	n := len(c.values)
	c.values = slices.Grow(c.values, end-c.end())[:end-c.first]
	blank(c.values[n : first-c.first])
	return c.values[first-c.first:]
}

func blank(values []float64) {
	for i := range values {
		values[i] = absent
	}
}

// setHistogram makes h the point at index i.
func (c *column) setHistogram(i int, h *histogram.FloatHistogram) {
	for len(c.histograms) <= i {
		c.histograms = append(c.histograms, nil)
	}
	c.values[i], c.histograms[i] = absent, h
}

// copyPoint sets the point at index i to that of other at index k, if there is one. They share a
// histogram.
func (c *column) copyPoint(i int, other *column, k int) {
	h := other.histogram(k)
	if h != nil {
		c.setHistogram(i, h)
	} else if !isAbsent(other.values[k]) {
		c.values[i] = other.values[k]
	}
}

// newHistogram returns the histogram at index i for the caller to overwrite.
func (c *column) newHistogram(i int) *histogram.FloatHistogram {
	h, earlier := c.spare.get(), c.histograms
	c.setHistogram(i, h)
	if added := cap(c.histograms) - cap(earlier); added > 0 && len(earlier) > 0 && c.evaluator != nil {
		c.evaluator.allocate(added * sampleBytes * histogramSamples(earlier[len(earlier)-1]))
	}
	return h
}

// bounds returns the index of the first point and the index after the last one.
func (c *column) bounds() (from, to int) {
	for to = len(c.values); to > 0 && !c.hasPoint(to-1); {
		to--
	}
	for from < to && !c.hasPoint(from) {
		from++
	}
	return from, to
}

func (c *column) isEmpty() bool {
	_, to := c.bounds()
	return to == 0
}

// copyFrom sets the empty column c to the points of other.
func (c *column) copyFrom(other *column) {
	from, to := other.bounds()
	c.first, c.values = other.first+from, append(c.values, other.values[from:to]...)
	for i, h := range other.histograms {
		if h != nil {
			h.CopyTo(c.newHistogram(i - from))
		}
	}
}

// newColumn returns a column of n zeros from the step first on.
func (e *evaluator) newColumn(first, n int) *column {
	c := &seriesutil.Make[column](e.scratch, 1)[0]
	c.first, c.values = first, seriesutil.Make[float64](e.scratch, n)
	return c
}

// clone returns a copy of the points of c. It is safe for concurrent use.
func (e *evaluator) clone(c *column) *column {
	from, to := c.bounds()
	out := e.newColumn(0, to-from)
	out.reset()
	out.copyFrom(c)
	e.allocate(out.bytes())
	return out
}

func (c *column) countFloats() (n int) {
	for _, v := range c.values {
		if !isAbsent(v) {
			n++
		}
	}
	return n
}

// samples returns the size of the column for the sample limit.
func (c *column) samples() int { return c.countFloats() + histogramSamples(c.histograms...) }

// bytes returns the memory of the column's points.
func (c *column) bytes() int {
	return 8*(len(c.values)+len(c.histograms)) + sampleBytes*histogramSamples(c.histograms...)
}

// histogramPool holds histograms for reuse.
type histogramPool []*histogram.FloatHistogram

func (p *histogramPool) get() *histogram.FloatHistogram {
	n := len(*p)
	if n == 0 {
		return &histogram.FloatHistogram{}
	}
	h := (*p)[n-1]
	*p = (*p)[:n-1]
	return h
}

func (p *histogramPool) put(all []*histogram.FloatHistogram) {
	for _, h := range all {
		if h != nil {
			*p = append(*p, h)
		}
	}
}

// cells holds a value for each of a growing range of steps.
type cells[T any] struct {
	first  int
	values []T
}

// cover returns the values at the steps from from to to, which is later. New ones are zero.
func (s *cells[T]) cover(e *evaluator, g *grid, from, to int) []T {
	if len(s.values) == 0 {
		s.first = from
	}
	// Growing by at least a half keeps the copying linear.
	first, end := s.first, s.first+len(s.values)
	if from < first {
		first = max(0, min(from, first-len(s.values)/2))
	}
	if to > end {
		end = min(g.steps, max(to, end+len(s.values)/2))
	}
	if more := end - first - len(s.values); more > 0 {
		e.allocate(more * int(reflect.TypeFor[T]().Size()))
		values := seriesutil.Make[T](e.scratch, end-first)
		copy(values[s.first-first:], s.values)
		s.first, s.values = first, values
	}
	return s.values[from-s.first : to-s.first]
}

// at returns the value at any step.
func (s *cells[T]) at(step int) (value T) {
	if i := step - s.first; i >= 0 && i < len(s.values) {
		return s.values[i]
	}
	return value
}

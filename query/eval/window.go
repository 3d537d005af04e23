// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// segmentSamples is the number of samples that a window reads at a time, if its width allows.
const segmentSamples = 4096

// window slides over one series at a time. It buffers a segment of the series, and finds the samples
// of all steps whose windows lie in that segment.
type window struct {
	*worker
	evaluator                *evaluator
	ends                     grid  // the ends of the windows
	width                    int64 // in milliseconds
	keepsMarkers             bool
	skipsBuckets, floatsOnly bool                // see selected
	samples                  *stats.QuerySamples // this worker's part of the statistics

	it, raw chunkenc.Iterator
	single  seriesutil.Single
	readTo  int64 // All samples up to this time have been buffered or skipped.

	// The current segment.
	times    []int64
	values   []float64
	lastDrop int64 // No float after this time is below its predecessor. Not set with keepsMarkers.
	// histograms is empty, or has an element for each sample, which is nil for a float.
	histograms []*histogram.FloatHistogram
	spare      histogramPool
	largest    int // the most samples that have been buffered

	// The steps from first to end have their windows in the current segment.
	first, end int
	layout
}

// layout holds what depends only on the timestamps of a segment. The series of a target have the
// same timestamps, so it is often valid for the next series too.
type layout struct {
	forTimes []int64
	forStep  int
	bounds   []bounds // for each step
	version  int      // changes with bounds
}

// bounds are the indexes of the samples in one window.
type bounds struct{ from, to int32 }

func (e *evaluator) newWindow(w *worker, in selected, g *grid, width time.Duration) *window {
	offset := in.offset.Milliseconds()
	ends := newGrid(g.start-offset, g.time(g.steps-1)-offset, g.interval, g.samples.EnablePerStepStats)
	return &window{
		worker: w, evaluator: e, ends: *ends, width: width.Milliseconds(), samples: ends.samples,
		skipsBuckets: in.skipsBuckets, floatsOnly: in.floatsOnly,
	}
}

// open starts to read s.
func (w *window) open(s storage.Series) {
	w.raw = s.Iterator(w.raw)
	if wrapper, ok := w.it.(*promql.HistogramStatsIterator); ok {
		wrapper.Reset(w.raw)
	} else if w.it = w.raw; w.skipsBuckets {
		w.it = promql.NewHistogramStatsIterator(w.raw)
	}
	w.discard(len(w.times))
	w.readTo, w.lastDrop, w.first, w.end = math.MinInt64, math.MinInt64, 0, 0
}

// next moves to the next segment, and reports whether there is one.
func (w *window) next() bool {
	lastEnd := w.ends.time(w.ends.steps - 1)
	for w.readTo < lastEnd {
		if w.end > 0 {
			w.evaluator.interrupt()
		}
		obsolete, _ := slices.BinarySearch(w.times, w.ends.time(w.end)-w.width+1)
		w.discard(obsolete)
		w.read(lastEnd)
		if len(w.times) == 0 {
			continue
		}
		// Steps are complete if no unread sample belongs to them, and empty after the last sample.
		complete := min(min(w.readTo, lastEnd)+1, min(w.times[len(w.times)-1], lastEnd)+w.width)
		w.first = max(w.end, w.ends.stepFrom(w.times[0]))
		if w.end = max(w.first, w.ends.stepFrom(complete)); w.first < w.end {
			w.findBounds()
			return true
		}
	}
	return false
}

// discard removes the first n samples.
func (w *window) discard(n int) {
	w.times, w.values = append(w.times[:0], w.times[n:]...), append(w.values[:0], w.values[n:]...)
	if len(w.histograms) > 0 {
		w.spare.put(w.histograms[:n])
		w.histograms = append(w.histograms[:0], w.histograms[n:]...)
	}
}

// read extends the segment. It at least doubles it, which keeps the copying linear for wide windows.
func (w *window) read(lastEnd int64) {
	kept := len(w.times) + histogramSamples(w.histograms...)
	size := kept
	for size < kept+max(kept, segmentSamples) && w.readTo < lastEnd {
		switch w.advance() {
		case chunkenc.ValNone:
			check(w.it.Err())
			w.readTo = math.MaxInt64
		case chunkenc.ValFloat:
			size += w.readFloats(lastEnd)
		default:
			size += w.readHistogram()
		}
	}
	if len(w.histograms) > 0 {
		w.padHistograms()
	}
	if *w.decoded += size - kept; size > w.largest {
		w.evaluator.allocate(2 * sampleBytes * (size - w.largest))
		w.largest = size
	}
}

// advance moves the iterator to the next sample that may be in a window. If the windows leave gaps,
// seeking skips whole chunks, which may be in object storage.
func (w *window) advance() chunkenc.ValueType {
	if w.readTo == math.MinInt64 {
		return w.raw.Seek(w.ends.start - w.width + 1)
	}
	if w.width < w.ends.interval {
		if start := w.ends.time(w.ends.stepFrom(w.readTo+1)) - w.width; w.readTo < start {
			return w.it.Seek(start + 1)
		}
	}
	return w.it.Next()
}

// readFloats appends the current sample and any that are decoded with it, and returns their number.
func (w *window) readFloats(lastEnd int64) int {
	times, values := w.single.Batch(w.raw, lastEnd)
	w.readTo = times[len(times)-1]
	if n := len(w.times) + len(times); n > cap(w.times) && n < segmentSamples {
		a := w.evaluator.scratch
		w.times, w.values = seriesutil.Grow(a, w.times, len(times)), seriesutil.Grow(a, w.values, len(times))
	}
	previous := math.Inf(-1)
	if n := len(w.values); n > 0 {
		previous = w.values[n-1]
	}
	regular := w.keepsMarkers || ascends(previous, values)
	if !regular {
		w.lastDrop = w.readTo
	}
	if regular || !slices.ContainsFunc(values, isAbsent) {
		w.times, w.values = append(w.times, times...), append(w.values, values...)
		return len(times)
	}
	for i, v := range values {
		if !isAbsent(v) {
			w.times, w.values = append(w.times, times[i]), append(w.values, v)
		}
	}
	return len(times)
}

// ascends reports whether no value is NaN or below its predecessor, as is usual for a counter.
func ascends(previous float64, values []float64) bool {
	for _, v := range values {
		if !(v >= previous) {
			return false
		}
		previous = v
	}
	return true
}

// readHistogram appends the current sample, and returns its size.
func (w *window) readHistogram() int {
	if w.floatsOnly {
		abandon()
	}
	t, h := w.it.AtFloatHistogram(w.spare.get())
	w.readTo = t
	if !isAbsent(h.Sum) {
		w.padHistograms()
		w.histograms = append(w.histograms, h)
	} else if !w.keepsMarkers {
		return 1
	}
	w.times, w.values = append(w.times, t), append(w.values, absent)
	return histogramSamples(h)
}

func (w *window) padHistograms() {
	for len(w.histograms) < len(w.times) {
		w.histograms = append(w.histograms, nil)
	}
}

// findBounds updates the layout.
func (w *window) findBounds() {
	times, steps := w.times, w.end-w.first
	if w.forStep == w.first && len(w.bounds) == steps && slices.Equal(w.forTimes, times) {
		return
	}
	w.forTimes, w.forStep, w.bounds = w.forTimes[:0], w.first, resize(w.bounds, steps)
	if w.version++; len(times) < segmentSamples { // Otherwise the next segment is of the same series.
		w.forTimes = append(w.forTimes, times...)
	}
	var from, to, stride int
	all, end, width, interval := w.bounds, w.ends.time(w.first), w.width, w.ends.interval
	for i := range all {
		next := skipTo(times, to, stride, end)
		from, to, stride = skipTo(times, from, stride, end-width), next, next-to
		all[i], end = bounds{int32(from), int32(to)}, end+interval
	}
}

// skipTo returns the first index from i on with a time after t, which is probably near i + stride.
func skipTo(times []int64, i, stride int, t int64) int {
	if guess := i + stride - 2; guess > i && guess < len(times) && times[guess] <= t {
		i = guess
	}
	for i < len(times) && times[i] <= t {
		i++
	}
	return i
}

// resize returns a slice of n undefined elements, in the memory of s if possible.
func resize[T any](s []T, n int) []T { return slices.Grow(s[:0], n)[:n] }

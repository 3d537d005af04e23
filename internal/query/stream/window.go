// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"context"
	"math"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/util/shared"
)

const (
	// readAhead is the number of samples that are buffered beyond the current step, if the
	// following steps need them too.
	readAhead = 256
	// maxWindow is the number of samples in one window from which the engine takes over. Query
	// admission reserves memory for only one window, and the engine needs no more.
	maxWindow = 1 << 16
)

// window holds the samples of one series around the current step.
type window struct {
	function
	width   int64   // In milliseconds.
	seconds float64 // The same in seconds.
	lastEnd int64   // The end of the window of the last step.

	// The current window is times[from:to], and covers the timestamps after start.
	times    []int64
	values   []float64
	from, to int
	start    int64
	// fell is the timestamp of the newest buffered sample that is below its predecessor.
	fell int64

	it     chunkenc.Iterator
	single shared.Single
	readTo int64 // All samples up to this timestamp have been buffered or skipped.

	widest     int  // The most samples in any window so far.
	overflowed bool // A function has met values that need the engine.
	// The steps take turns with rates, whose length is a multiple of the usual ratios between step
	// and scrape interval.
	rates [12]rateMemo
	turn  int
}

func (w *window) reset(s storage.Series) {
	w.it = s.Iterator(w.it)
	w.times, w.values, w.from, w.to = w.times[:0], w.values[:0], 0, 0
	w.readTo, w.fell = math.MinInt64, math.MinInt64
}

// read buffers the samples up to end, and discards those before the window.
func (w *window) read(ctx context.Context, end int64) error {
	// Compacting only a mostly unused buffer keeps the copying linear for a wide window.
	if w.from >= len(w.times)-w.from {
		w.times, w.values = append(w.times[:0], w.times[w.from:]...), append(w.values[:0], w.values[w.from:]...)
		w.from, w.to = 0, w.to-w.from
	}
	// If the windows leave gaps, seeking skips whole chunks, which may be in object storage.
	ahead := 0
	var vt chunkenc.ValueType
	if w.readTo < w.start {
		vt = w.it.Seek(w.start + 1)
	} else {
		vt, ahead = w.it.Next(), len(w.times)+readAhead
	}
	for ; vt == chunkenc.ValFloat; vt = w.it.Next() {
		if w.buffer(); w.readTo >= end && (len(w.times) >= ahead || w.readTo >= w.lastEnd) {
			return ctx.Err()
		}
		if len(w.times)-w.from > maxWindow {
			break
		}
	}
	if w.readTo = math.MaxInt64; vt != chunkenc.ValNone {
		return ErrUnsupported
	}
	return w.it.Err()
}

// buffer appends the iterator's current sample, and any that are decoded with it.
func (w *window) buffer() {
	n := len(w.times)
	times, values := w.single.Batch(w.it, math.MaxInt64)
	w.times, w.values = append(w.times, times...), append(w.values, values...)
	w.readTo = w.times[len(w.times)-1]
	if w.seesMarkers {
		return
	}
	previous := math.Inf(-1)
	if n > 0 {
		previous = w.values[n-1]
	}
	for i, v := range w.values[n:] {
		if !(v >= previous) { // A fall or a NaN, both of which are rare in a counter.
			w.clean(n + i)
			return
		}
		previous = v
	}
}

// clean removes the stale markers from index n on, and updates fell.
func (w *window) clean(n int) {
	for i := n; i < len(w.values); i++ {
		t, v := w.times[i], w.values[i]
		if isAbsent(v) {
			continue
		}
		if n > 0 && v < w.values[n-1] {
			w.fell = t
		}
		w.times[n], w.values[n] = t, v
		n++
	}
	w.times, w.values = w.times[:n], w.values[:n]
}

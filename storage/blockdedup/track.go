// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"slices"
	"sort"
	"strings"
	"sync"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// maxInterval is the longest scrape interval that is recognized. It must be well below the margins
// of a window.
const maxInterval = 15 * minute

// point is a sample. A native histogram is represented by its count.
type point struct {
	t int64
	v float64
}

func (p point) stale() bool { return value.IsStaleNaN(p.v) }

// cursor reads the samples of a series as points.
type cursor struct {
	it    chunkenc.Iterator
	head  point // The current sample, if valid is true.
	valid bool
	// cumulative reports that the current sample is a native histogram that is not a gauge.
	cumulative bool
	histogram  *histogram.FloatHistogram // Kept for reuse.
}

func newCursor(s storage.Series, from int64) cursor {
	c := cursor{it: s.Iterator(nil)}
	c.read(c.it.Seek(from))
	return c
}

func (c *cursor) next() { c.read(c.it.Next()) }

func (c *cursor) read(vt chunkenc.ValueType) {
	switch c.valid, c.cumulative = vt != chunkenc.ValNone, false; {
	case vt == chunkenc.ValFloat:
		c.head.t, c.head.v = c.it.At()
	case c.valid:
		if c.histogram == nil {
			c.histogram = &histogram.FloatHistogram{}
		}
		c.head.t, c.histogram = c.it.AtFloatHistogram(c.histogram)
		if c.head.v = c.histogram.Sum; !c.head.stale() {
			c.head.v, c.cumulative = c.histogram.Count, c.histogram.CounterResetHint != histogram.GaugeType
		}
	}
}

// isCounterName reports whether a metric name is that of a counter, by Prometheus's conventions.
func isCounterName(name string) bool {
	return strings.HasSuffix(name, "_total") || seriesutil.BaseName(name) != name
}

// track holds the samples that one replica has of one series, in a window and its margins.
type track struct {
	series storage.Series
	cursor // Opened by the first load, so that the chunks of a series are read in one go.
	points []point
	// lastCumulative is the time of the latest loaded histogram that is not a gauge.
	lastCumulative int64
	// histograms reports that points has such a histogram.
	histograms bool
}

var tracks = sync.Pool{New: func() any { return &track{} }}

func newTrack(s storage.Series) *track {
	k := tracks.Get().(*track)
	k.series = s
	return k
}

func (k *track) release() {
	*k = track{points: k.points[:0]}
	tracks.Put(k)
}

// load slides the track forward to the range [from, to).
func (k *track) load(from, to int64) error {
	k.points = slices.Delete(k.points, 0, k.search(from))
	k.histograms = k.histograms && k.lastCumulative >= from
	if k.it == nil {
		k.cursor = newCursor(k.series, from)
	} else if k.valid && k.head.t < from {
		k.read(k.it.Seek(from))
	}
	for ; k.valid && k.head.t < to; k.next() {
		if k.points = append(k.points, k.head); k.cumulative {
			k.histograms, k.lastCumulative = true, k.head.t
		}
	}
	return k.it.Err()
}

// search returns the index of the first point at or after t.
func (k *track) search(t int64) int {
	return sort.Search(len(k.points), func(i int) bool { return k.points[i].t >= t })
}

// between returns the points in the closed range. A nil track has none.
func (k *track) between(from, to int64) []point {
	if k == nil || from > to {
		return nil
	}
	return k.points[k.search(from):k.search(to+1)]
}

// interval estimates the scrape interval around a point. It takes the second shortest of the four
// nearest distances, which ignores both a gap on either side and one early scrape after a restart.
func (k *track) interval(i int) int64 {
	shortest, second := maxInterval, maxInterval
	last := min(len(k.points)-1, max(i+2, 4))
	for j := max(1, last-3); j <= last; j++ {
		d := k.points[j].t - k.points[j-1].t
		shortest, second = min(shortest, d), min(second, max(shortest, d))
	}
	if last < 3 {
		return shortest
	}
	return second
}

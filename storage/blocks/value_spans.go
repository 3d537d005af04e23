// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// A label call whose range starts or ends within a block reads one series entry per value, which
// costs several times as much as listing the values. Dashboards repeat the call with a range that
// moves, so the times in those entries are cached.

const (
	// maxCachedSpans limits the cache of a Folder to 12 MiB.
	maxCachedSpans = 1 << 20
	// minCachedSpans is the number of values that are worth a cache entry and its timer.
	minCachedSpans = 64
)

// A span packs the times of the first and last sample of a value's first series, in milliseconds
// from the start of the block, and two flags. It is 0 if it is unknown.
const (
	spanTimeBits   = 31
	maxSpanTime    = 1<<spanTimeBits - 1 // Almost 25 days.
	spanKnown      = 1 << 62
	spanOnlySeries = 1 << 63 // No other series has the value.
)

// valueSpanKey identifies the lowest values of a label in a block.
type valueSpanKey struct {
	block     weak.Pointer[Block]
	name      string
	numValues int
}

// valueSpans has one element for each value, for the readers to fill in.
type valueSpans struct {
	spans []atomic.Uint64
	// inner has the time of a sample that was found in a range within the span, in the same unit, or 0.
	inner []atomic.Uint32
}

// valueSpanCache keeps each list of spans for labelCacheTTL. Safe for concurrent use.
type valueSpanCache struct {
	mu    sync.Mutex
	lists map[valueSpanKey]*valueSpans
	size  int // The number of spans in all lists.
}

// get returns nil if the spans are not cached.
func (c *valueSpanCache) get(key valueSpanKey) *valueSpans {
	c.mu.Lock()
	defer c.mu.Unlock()
	spans := c.lists[key]
	if spans != nil || key.numValues < minCachedSpans || c.size+key.numValues > maxCachedSpans {
		return spans
	}
	if c.lists == nil {
		c.lists = map[valueSpanKey]*valueSpans{}
	}
	key.name = strings.Clone(key.name) // It may be a part of a large request.
	c.lists[key] = &valueSpans{make([]atomic.Uint64, key.numValues), make([]atomic.Uint32, key.numValues)}
	c.size += key.numValues
	time.AfterFunc(labelCacheTTL, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.lists, key)
		c.size -= key.numValues
	})
	return c.lists[key]
}

// RangeTest returns a function that reports whether any series with the given value of a label has
// a sample in the closed range, and whether that is known. It ignores deletes. The values must be
// passed in ascending order, each with its position among the lowest numValues of the label.
// RangeTest returns nil if it would save no work.
func (x *indexReader) RangeTest(name string, numValues int, mint, maxt int64, search seriesutil.SampleSearch) func(int, string) (has, known bool) {
	cached := x.block.folder.valueSpans.get(valueSpanKey{weak.Make(x.block), name, numValues})
	if cached == nil {
		return nil
	}
	find, start := x.FirstPostings(name), x.block.MinTime()
	return func(position int, value string) (has, known bool) {
		var ref storage.SeriesRef
		span := cached.spans[position].Load()
		if span == 0 {
			var numSeries int
			ref, numSeries = find(value)
			span = x.readSpan(ref, numSeries)
			cached.spans[position].Store(span)
		}
		first, last := start+int64(span>>spanTimeBits&maxSpanTime), start+int64(span&maxSpanTime)
		inner := start + int64(cached.inner[position].Load()) // The start of the block is not after first.
		switch {
		case span == 0:
			return false, false
		case last < mint || maxt < first:
			return false, span&spanOnlySeries != 0
		case mint <= first || last <= maxt || mint <= inner && inner <= maxt:
			return true, true
		case ref == 0:
			ref, _ = find(value)
		}
		if ref != 0 {
			inner, has = search(ref)
		}
		if has {
			cached.inner[position].Store(uint32(inner - start))
		}
		return has, has
	}
}

// readSpan returns the span of a value that has numSeries series, of which ref is the first.
func (x *indexReader) readSpan(ref storage.SeriesRef, numSeries int) uint64 {
	if ref == 0 {
		return 0
	}
	mint, maxt := int64(math.MaxInt64), int64(math.MinInt64)
	err := x.ChunkTimes(ref, func(start, end int64) bool {
		mint, maxt = min(mint, start), end
		return true
	})
	first, last := uint64(mint-x.block.MinTime()), uint64(maxt-x.block.MinTime())
	if err != nil || max(first, last) > maxSpanTime {
		return 0
	}
	span := spanKnown | first<<spanTimeBits | last
	if numSeries == 1 {
		span |= spanOnlySeries
	}
	return span
}

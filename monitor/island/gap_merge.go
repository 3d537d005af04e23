// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"
)

// scrapeJitterMillis is how far apart two nodes may run the same scheduled scrape.
const scrapeJitterMillis = 1000

// fillGap adds the series of a former island to replicated. It matches them by a map, because a
// sorted Select would cost a leader that is recovering more than the rule itself.
func fillGap(replicated storage.SeriesSet, local []storage.Series, sorted bool) storage.SeriesSet {
	var key []byte
	positions := make(map[string]int, len(local))
	for i, s := range local {
		key = s.Labels().Bytes(key)
		positions[string(key)] = i
	}
	all := local
	for replicated.Next() {
		s := replicated.At()
		key = s.Labels().Bytes(key)
		if i, both := positions[string(key)]; both {
			all[i] = filledSeries{s, all[i]}
		} else {
			all = append(all, s)
		}
	}
	if err := replicated.Err(); err != nil {
		return storage.ErrSeriesSet(err)
	}
	if sorted {
		slices.SortFunc(all, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	}
	return &seriesList{rest: all, warnings: replicated.Warnings()}
}

// seriesList implements storage.SeriesSet.
type seriesList struct {
	at       storage.Series
	rest     []storage.Series
	warnings annotations.Annotations
}

func (l *seriesList) Next() bool {
	if len(l.rest) == 0 {
		return false
	}
	l.at, l.rest = l.rest[0], l.rest[1:]
	return true
}

func (l *seriesList) At() storage.Series                { return l.at }
func (*seriesList) Err() error                          { return nil }
func (l *seriesList) Warnings() annotations.Annotations { return l.warnings }

// filledSeries is a replicated series, plus the samples of a former island that it lacks.
type filledSeries struct {
	storage.Series
	local storage.Series
}

func (s filledSeries) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	it, ok := reuse.(*filledIterator)
	if !ok {
		it = &filledIterator{}
	}
	*it = filledIterator{
		replicated: cursor{Iterator: s.Series.Iterator(it.replicated.Iterator)},
		local:      cursor{Iterator: s.local.Iterator(it.local.Iterator)},
		labels:     s.Labels(),
		previous:   math.MinInt64,
	}
	it.replicated.next()
	it.local.next()
	return it
}

// cursor is an iterator with the type and the time of its sample. At the end, the time is MaxInt64.
type cursor struct {
	chunkenc.Iterator
	kind chunkenc.ValueType
	t    int64
}

func (c *cursor) next() {
	if c.kind, c.t = c.Next(), math.MaxInt64; c.kind != chunkenc.ValNone {
		c.t = c.AtT()
	}
}

// filledIterator is the iterator of a filledSeries.
type filledIterator struct {
	*cursor           // The source of the current sample. Nil before the first one.
	replicated, local cursor
	labels            labels.Labels
	previous          int64 // The time of the replicated sample before replicated.t.
	switched          bool  // Whether the previous sample came from the other source.
}

func (it *filledIterator) Next() chunkenc.ValueType {
	last := it.cursor
	if last != nil && last.kind != chunkenc.ValNone {
		if last == &it.replicated {
			it.previous = last.t
		}
		last.next()
	}
	for it.local.t < math.MaxInt64 && it.isDuplicate(it.local.t) {
		if it.localWins() {
			it.replicated.next()
		} else {
			it.local.next()
		}
		last = nil
	}
	if it.cursor = &it.replicated; it.local.t < it.replicated.t {
		it.cursor = &it.local
	}
	it.switched = it.cursor != last
	return it.kind
}

// isDuplicate reports whether a replicated sample next to the iterator's position is close to t.
func (it *filledIterator) isDuplicate(t int64) bool {
	const d = scrapeJitterMillis
	return t-d < it.previous || t-d < it.replicated.t && it.replicated.t < t+d
}

// localWins reports whether both sources are at the same scrape, and only the local one succeeded.
func (it *filledIterator) localWins() bool {
	r, l := &it.replicated, &it.local
	sameScrape := max(r.t-l.t, l.t-r.t) < scrapeJitterMillis && l.t-scrapeJitterMillis >= it.previous
	return sameScrape && isFailure(it.labels, r, r.kind) && !isFailure(it.labels, l, l.kind)
}

func (it *filledIterator) Seek(t int64) chunkenc.ValueType {
	for it.cursor == nil || it.t < t {
		it.Next()
	}
	return it.kind
}

// AtHistogram implements chunkenc.Iterator. A counter reset hint refers to the previous sample of
// the same source, so it does not hold after a switch.
func (it *filledIterator) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	t, h := it.cursor.AtHistogram(h)
	if it.switched && h.CounterResetHint != histogram.GaugeType {
		h.CounterResetHint = histogram.UnknownCounterReset
	}
	return t, h
}

// AtFloatHistogram implements chunkenc.Iterator. See AtHistogram.
func (it *filledIterator) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	t, h := it.cursor.AtFloatHistogram(h)
	if it.switched && h.CounterResetHint != histogram.GaugeType {
		h.CounterResetHint = histogram.UnknownCounterReset
	}
	return t, h
}

func (it *filledIterator) Err() error { return errors.Join(it.replicated.Err(), it.local.Err()) }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// assumption says what a view shows for a stalled series, which is one that lacks samples because
// of an outage.
type assumption int

const (
	// assumeAbsent hides the series.
	assumeAbsent assumption = iota
	// assumeUnchanged moves the series forward by the time since the outage began. Repeating its last
	// value instead would make every rate fall to 0.
	assumeUnchanged
	// assumeSurge is like assumeUnchanged, with floats that are huge and rise steeply.
	assumeSurge
)

// surgePerMillisecond is the slope that assumeSurge adds.
const surgePerMillisecond = 1e6

// stall says which series count as stalled. In the zero value, none does.
type stall struct {
	// pushedBefore is the timestamp that a pushed series must have reached. Senders deliver a series
	// in order, so a later sample proves that its backlog has arrived.
	pushedBefore int64
	// pausedResults is set while the results of paused rules are stalled.
	pausedResults bool
}

// view is the storage of one query of a compared rule. It applies an assumption to the stalled
// series, and adds the estimates of other compared rules.
type view struct {
	readers *pushedReaders
	stall   stall
	assume  assumption
	at      int64 // The time of the query.

	mu sync.Mutex // Protects uncertain.
	// uncertain has the stalled and estimated series that the query has selected.
	uncertain []labels.Labels
}

// frozenAt returns the latest time at which a stalled series was complete.
func (v *view) frozenAt(ls labels.Labels) (at int64, stalled bool) {
	p := v.readers
	newest, pushed := p.term.ruler.opts.Pushes.NewestSample(ls)
	if pushed {
		stalled = newest < min(v.stall.pushedBefore, v.at)
	} else {
		stalled = v.stall.pausedResults && p.isPausedResult(ls)
	}
	at = p.since.UnixMilli()
	if newest < p.earlier.To.UnixMilli() {
		at = p.earlier.From.UnixMilli()
	}
	return at, stalled && at < v.at
}

// isFrozenAt reports whether the view must show a series as it was at the given time. A forgotten
// series may have been scraped, so it only stands in if the query finds no current one.
func (v *view) isFrozenAt(ls labels.Labels, at int64) bool {
	p := v.readers
	frozenAt, stalled := v.frozenAt(ls)
	if !stalled && p.forgottenArePushed {
		newest, _ := p.term.ruler.opts.Pushes.NewestSample(ls)
		stalled = newest == own.NoTime && len(p.writersOf(ls)) == 0
	}
	return stalled && frozenAt == at
}

func (v *view) noteUncertain(ls labels.Labels) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.uncertain = append(v.uncertain, ls)
}

// Querier implements storage.Queryable.
func (v *view) Querier(mint, maxt int64) (storage.Querier, error) {
	p := v.readers
	current, err := p.term.ruler.opts.Source.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	q := &viewQuerier{Querier: current, view: v, frozen: map[int64]storage.Querier{}}
	if v.assume == assumeAbsent || v.stall == (stall{}) {
		return q, nil
	}
	for _, at := range slices.Compact([]int64{p.earlier.From.UnixMilli(), p.since.UnixMilli()}) {
		shift := v.at - at
		if shift <= 0 {
			continue
		}
		// Stalled series are in the replicated state, so remote reads and islands are not asked twice.
		frozen, err := p.term.ruler.opts.Pushes.Querier(mint-shift, maxt-shift)
		if err != nil {
			return nil, errors.Join(err, q.Close())
		}
		q.frozen[at] = frozen
	}
	return q, nil
}

type viewQuerier struct {
	storage.Querier
	view   *view
	frozen map[int64]storage.Querier // By the result of view.frozenAt.
}

// Select implements storage.Querier. The engine always passes hints.
func (q *viewQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	v := q.view
	estimated := v.estimatesOf(ms, hints.Start)
	if len(estimated) == 0 && v.stall == (stall{}) {
		return q.Querier.Select(ctx, sorted, hints, ms...)
	}
	// All views sort, because the order of the series changes the rounding of a sum.
	var current storage.SeriesSet = &mappedSet{SeriesSet: q.Querier.Select(ctx, true, hints, slices.Clone(ms)...), apply: v.unlessStalled}
	if len(estimated) > 0 {
		current = seriesutil.MergeSets(querier.Overlay, current, &listSet{SeriesSet: storage.EmptySeriesSet(), rest: estimated})
	}
	sets := []storage.SeriesSet{current}
	for at, frozen := range q.frozen {
		shift, shifted := v.at-at, *hints
		shifted.Start, shifted.End = hints.Start-shift, hints.End-shift
		apply := func(s storage.Series) storage.Series {
			if !v.isFrozenAt(s.Labels(), at) {
				return nil
			}
			v.noteUncertain(s.Labels())
			return assumedSeries{s, shift, v.assume}
		}
		sets = append(sets, &mappedSet{SeriesSet: frozen.Select(ctx, true, &shifted, slices.Clone(ms)...), apply: apply})
	}
	return seriesutil.MergeSets(func(first, _ storage.Series) storage.Series { return first }, sets...)
}

// Close implements storage.Querier.
func (q *viewQuerier) Close() error {
	err := q.Querier.Close()
	for _, frozen := range q.frozen {
		err = errors.Join(err, frozen.Close())
	}
	return err
}

func (v *view) unlessStalled(s storage.Series) storage.Series {
	_, stalled := v.frozenAt(s.Labels())
	if stalled {
		v.noteUncertain(s.Labels())
		return nil
	}
	return s
}

// estimatesOf returns the sorted estimates that match a selector and have been withheld since mint.
func (v *view) estimatesOf(selector labels.Selector, mint int64) (all []storage.Series) {
	for _, e := range v.readers.estimates.matching(v.readers.possibleWriters(selector), selector, mint) {
		v.noteUncertain(e.labels)
		all = append(all, assumedSeries{e.series(v.assume), 0, v.assume})
	}
	slices.SortFunc(all, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	return slices.CompactFunc(all, func(a, b storage.Series) bool { return labels.Equal(a.Labels(), b.Labels()) })
}

// mappedSet replaces each series with the result of apply, and omits it if that is nil.
type mappedSet struct {
	storage.SeriesSet
	apply   func(storage.Series) storage.Series
	current storage.Series
}

// Next implements storage.SeriesSet.
func (s *mappedSet) Next() bool {
	s.current = nil
	for s.current == nil && s.SeriesSet.Next() {
		s.current = s.apply(s.SeriesSet.At())
	}
	return s.current != nil
}

// At implements storage.SeriesSet.
func (s *mappedSet) At() storage.Series { return s.current }

type listSet struct {
	storage.SeriesSet // Empty. It provides Err and Warnings.
	rest              []storage.Series
	current           storage.Series
}

// Next implements storage.SeriesSet.
func (s *listSet) Next() bool {
	if len(s.rest) == 0 {
		return false
	}
	s.current, s.rest = s.rest[0], s.rest[1:]
	return true
}

// At implements storage.SeriesSet.
func (s *listSet) At() storage.Series { return s.current }

// assumedSeries moves a series of the replicated state or an estimate forward by shift
// milliseconds.
type assumedSeries struct {
	storage.Series
	shift  int64
	assume assumption
}

var _ seriesutil.SharedSeries = assumedSeries{}

// Shared implements seriesutil.SharedSeries.
func (assumedSeries) Shared() {}

// Iterator implements storage.Series.
func (s assumedSeries) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	reused, ok := it.(*assumedIterator)
	if !ok {
		reused = &assumedIterator{}
	}
	*reused = assumedIterator{s.Series.Iterator(reused.Iterator), s.shift, s.assume}
	return reused
}

type assumedIterator struct {
	chunkenc.Iterator
	shift  int64
	assume assumption
}

func (it *assumedIterator) Seek(t int64) chunkenc.ValueType {
	return it.Iterator.Seek(max(t, math.MinInt64+it.shift) - it.shift)
}

func (it *assumedIterator) AtT() int64 { return it.Iterator.AtT() + it.shift }

func (it *assumedIterator) AtST() int64 {
	start := it.Iterator.AtST()
	if start == 0 {
		return 0
	}
	return start + it.shift
}

func (it *assumedIterator) At() (int64, float64) {
	t, v := it.Iterator.At()
	if it.assume == assumeSurge && !math.IsNaN(v) { // Arithmetic would alter a stale marker.
		v += float64(t) * surgePerMillisecond
	}
	return t + it.shift, v
}

func (it *assumedIterator) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	t, h := it.Iterator.AtHistogram(h)
	return t + it.shift, h
}

func (it *assumedIterator) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	t, h := it.Iterator.AtFloatHistogram(h)
	return t + it.shift, h
}

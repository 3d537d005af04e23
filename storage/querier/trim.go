// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"math"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// trimSet trims the series of a set to the closed range [mint, maxt], and hides details that depend
// on the physical layout. These are the counter reset hints and empty buckets of histograms, which
// depend on chunk boundaries, and, if exact is set, the type of stale markers. All errors are
// passed through onError.
type trimSet struct {
	storage.SeriesSet
	mint, maxt int64
	exact      bool
	newest     bool // Only the newest sample of each series is needed.
	// keepsHints is set if the caller looks for counter resets, and does not show the hints. A hint
	// that there is no reset saves it from comparing the buckets again for each step.
	keepsHints bool
	onError    func(error) error
}

// At implements storage.SeriesSet. A *series does its own trimming, because wrapping its iterator
// would add significant overhead per sample.
func (s *trimSet) At() storage.Series {
	switch x := s.SeriesSet.At().(type) {
	case *series:
		x.trim = s
		return x
	case *overlappingSeries:
		for _, run := range x.runs {
			run.trim = s
		}
		return x
	default:
		return &trimSeries{x, s}
	}
}

func (s *trimSet) Err() error { return s.onError(s.SeriesSet.Err()) }

type trimSeries struct {
	storage.Series
	set *trimSet
}

// Shared implements seriesutil.SharedSeries.
func (*trimSeries) Shared() {}

func (s *trimSeries) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	t, ok := it.(*trimIterator)
	if !ok {
		t = &trimIterator{}
	}
	*t = trimIterator{Iterator: s.Series.Iterator(t.Iterator), set: s.set, from: s.set.mint}
	return t
}

type trimIterator struct {
	chunkenc.Iterator
	set     *trimSet
	from    int64
	started bool
	stale   bool // The current sample is a histogram stale marker that is returned as a float.
	// follows is set if hints are kept, and the previous stored sample has just been returned.
	follows bool
	deleted tombstones.Intervals // Those that the underlying iterator has not passed yet.
}

func (t *trimIterator) Err() error { return t.set.onError(t.Iterator.Err()) }

func (t *trimIterator) Next() chunkenc.ValueType {
	if !t.started {
		t.started = true
		return t.at(t.Iterator.Seek(t.from))
	}
	t.follows = t.set.keepsHints
	return t.at(t.Iterator.Next())
}

func (t *trimIterator) Seek(x int64) chunkenc.ValueType {
	t.started, t.follows = true, false
	return t.at(t.Iterator.Seek(max(x, t.from)))
}

func (t *trimIterator) at(vt chunkenc.ValueType) chunkenc.ValueType {
	t.stale = false
	if vt == chunkenc.ValNone || t.set.maxt < math.MaxInt64 && t.Iterator.AtT() > t.set.maxt {
		return chunkenc.ValNone
	}
	for len(t.deleted) > 0 && t.deleted[0].Maxt < t.Iterator.AtT() {
		t.deleted, t.follows = t.deleted[1:], false
	}
	if !t.set.exact || vt == chunkenc.ValFloat {
		return vt
	}
	// A stale marker has no buckets, so decoding it as a float histogram is cheap
	// compared with the histograms around it.
	if _, fh := t.Iterator.AtFloatHistogram(nil); value.IsStaleNaN(fh.Sum) {
		t.stale = true
		return chunkenc.ValFloat
	}
	return vt
}

func (t *trimIterator) At() (int64, float64) {
	if t.stale {
		return t.AtT(), math.Float64frombits(value.StaleNaN)
	}
	return t.Iterator.At()
}

// AtHistogram implements chunkenc.Iterator. It always passes a histogram to the underlying
// iterator. Given nil, TSDB's iterators return their internal state, which Compact would corrupt.
func (t *trimIterator) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	if h == nil {
		h = &histogram.Histogram{}
	}
	ts, h := t.Iterator.AtHistogram(h)
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, t.follows)
	return ts, h.Compact(0)
}

func (t *trimIterator) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	if h == nil {
		h = &histogram.FloatHistogram{}
	}
	ts, h := t.Iterator.AtFloatHistogram(h)
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, t.follows)
	return ts, seriesutil.CompactHistogram(h)
}

// NonEmpty returns set without the series that have no samples. If limit is not 0, it returns at
// most that many series.
func NonEmpty(set storage.SeriesSet, limit int) storage.SeriesSet {
	return &nonEmptySet{SeriesSet: set, limit: limit}
}

type nonEmptySet struct {
	storage.SeriesSet
	limit, n int
	it       chunkenc.Iterator
	err      error
}

func (s *nonEmptySet) Next() bool {
	for s.err == nil && (s.limit == 0 || s.n < s.limit) && s.SeriesSet.Next() {
		if s.hasSample(s.At()) {
			s.n++
			return true
		}
	}
	return false
}

// sampleProber is a series that may know that it has a sample without reading a chunk.
type sampleProber interface{ surelyHasSample() bool }

var (
	_ sampleProber = (*series)(nil)
	_ sampleProber = (*overlappingSeries)(nil)
)

func (s *nonEmptySet) hasSample(x storage.Series) bool {
	if own, ok := x.(sampleProber); ok && own.surelyHasSample() {
		return true
	}
	s.it = x.Iterator(s.it)
	if s.it.Next() != chunkenc.ValNone {
		return true
	}
	s.err = s.it.Err()
	return false
}

func (s *nonEmptySet) Err() error {
	if s.err != nil {
		return s.err
	}
	return s.SeriesSet.Err()
}

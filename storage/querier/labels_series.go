// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/panics"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// minMatchedSeries is the number of series that a block decodes before a seriesutil.MatchSeries is
// worth its memory.
const minMatchedSeries = 256

// selectLabels returns the series that have a sample in the closed range [mint, maxt], without
// their samples. If limit is not 0, it returns only that many.
func (q *Querier) selectLabels(ctx context.Context, mint, maxt int64, limit int, ms []*labels.Matcher) storage.SeriesSet {
	out := &labelsOnlySet{left: cmp.Or(limit, math.MaxInt), onError: q.Note}
	var remote panics.Group
	var newer *labelScan
	for _, s := range slices.Backward(q.Sources) {
		if s.MaxTime < mint || maxt < s.MinTime {
			continue
		}
		scan := &labelScan{indexScan: newIndexScan(ctx, s, mint, maxt, ms), newer: newer}
		set := &sourceSet{source: s, index: s.Index, cache: scan, loadOrder: len(out.scans)}
		out.scans, out.merge.current, newer = append(out.scans, scan), append(out.merge.current, set), scan
		open := func() { set.postings = scan.sortedPostings(limit > 0) }
		if s.Ahead != nil { // The source does remote I/O, so select from it concurrently.
			remote.Go(open)
		} else {
			open()
		}
	}
	remote.Wait()
	return out
}

// labelsOnlySet ends at its limit or at the first error of any source. Prometheus's API does not
// check for errors after reaching a limit.
type labelsOnlySet struct {
	merge   mergeSet
	scans   []*labelScan       // By the loadOrder of their sets.
	left    int                // The number of series until the limit.
	batch   []labelsOnlySeries // The last one is the current series.
	onError func(error) error
}

// Next implements storage.SeriesSet.
func (s *labelsOnlySet) Next() bool {
	m := &s.merge
	for s.left > 0 && m.err == nil {
		m.advanceCurrent()
		m.takeWaiting()
		if len(m.current) == 0 {
			return false
		}
		if !s.currentHasSample() {
			continue
		}
		if len(s.batch) == cap(s.batch) {
			s.batch = make([]labelsOnlySeries, 0, seriesBatchSize)
		}
		s.batch = append(s.batch, labelsOnlySeries{m.current[0].labels()})
		s.left--
		return true
	}
	return false
}

// currentHasSample asks the sources of the current series until one has a sample in the range. It
// returns false after an error.
func (s *labelsOnlySet) currentHasSample() (found bool) {
	m := &s.merge
	for i := 0; i < len(m.current) && m.err == nil && !found; i++ {
		scan := s.scans[m.current[i].loadOrder]
		has, err := scan.hasSample(m.current[i].ref)
		found, m.err = has, cmp.Or(err, scan.step(len(m.current)))
	}
	return found && m.err == nil
}

// At implements storage.SeriesSet.
func (s *labelsOnlySet) At() storage.Series { return &s.batch[len(s.batch)-1] }

// Err implements storage.SeriesSet.
func (s *labelsOnlySet) Err() error { return s.onError(s.merge.err) }

// Warnings implements storage.SeriesSet.
func (*labelsOnlySet) Warnings() annotations.Annotations { return nil }

// labelScan is the part of a labelsOnlySet that reads one source.
type labelScan struct {
	indexScan
	newer   *labelScan // May be nil.
	decoded int        // The number of series so far.
	match   seriesutil.MatchSeries
	key     labels.Labels // Of the current series.
	symbols []uint32      // The result of match for the current series.
}

func (s *labelScan) sortedPostings(limited bool) index.Postings {
	p, err := s.matchingPostings()
	if err != nil {
		return index.ErrPostings(err)
	}
	if sorter, ok := s.Index.(seriesutil.LazySorter); ok && limited {
		return sorter.LazilySortedPostings(p, s.matchers)
	}
	return s.withPrefetch(s.Index.SortedPostings(p), false)
}

// Known implements seriesutil.LabelCacher, so that the set reads no chunk metas. The next newer
// source is usually at the same series, and comparing its labels is cheaper than decoding them.
func (s *labelScan) Known(ref storage.SeriesRef, _ int) (labels.Labels, int, bool) {
	if s.match != nil {
		s.key, s.symbols = s.newer.key, s.match(ref, s.newer.key, s.newer.symbols, nil)
		if s.symbols != nil {
			return s.key, 0, true
		}
	}
	s.decoded++
	if s.decoded == minMatchedSeries && s.newer != nil {
		if block, ok := s.Index.(seriesutil.BlockSizer); ok {
			s.match = block.SeriesMatcher()
		}
	}
	err := s.Index.Series(ref, &s.b, nil) // After an error, the set repeats the read and reports it.
	s.key = s.b.Labels()
	return s.key, 0, err == nil
}

type labelsOnlySeries struct{ labels labels.Labels }

// Labels implements storage.Series.
func (s *labelsOnlySeries) Labels() labels.Labels { return s.labels }

// Iterator implements storage.Series.
func (*labelsOnlySeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return chunkenc.NewNopIterator()
}

// NumSources returns 0, because the series holds no memory per source.
func (*labelsOnlySeries) NumSources() int { return 0 }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"context"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// selectLabels returns the series that have a sample in the closed range [mint, maxt], without
// their samples. If limit is not 0, it returns only that many.
func (q *Querier) selectLabels(ctx context.Context, mint, maxt int64, limit int, ms []*labels.Matcher) storage.SeriesSet {
	out := &labelsOnlySet{limit: limit, onError: q.Note}
	var sets []storage.SeriesSet
	var remote sync.WaitGroup
	for _, s := range q.Sources {
		if s.MaxTime < mint || maxt < s.MinTime {
			continue
		}
		set := &sourceLabelSet{indexScan: newIndexScan(ctx, s, mint, maxt, ms), err: &out.err}
		sets = append(sets, set)
		if s.Ahead != nil { // The source does remote I/O, so select from it concurrently.
			remote.Go(func() { set.open(limit > 0) })
		} else {
			set.open(limit > 0)
		}
	}
	remote.Wait()
	out.SeriesSet = storage.NewMergeSeriesSet(sets, 0, func(same ...storage.Series) storage.Series { return same[0] })
	return out
}

// labelsOnlySet ends at its limit or at the first error of any source. Prometheus's merge would
// continue with the other sources, and its API does not check for errors after reaching a limit.
type labelsOnlySet struct {
	storage.SeriesSet
	limit, n int
	onError  func(error) error
	err      error
}

// Next implements storage.SeriesSet.
func (s *labelsOnlySet) Next() bool {
	s.n++
	return (s.limit == 0 || s.n <= s.limit) && s.SeriesSet.Next() && s.err == nil
}

// Err implements storage.SeriesSet.
func (s *labelsOnlySet) Err() error { return s.onError(s.err) }

// sourceLabelSet is the part of a labelsOnlySet that reads one source.
type sourceLabelSet struct {
	indexScan
	postings index.Postings
	batch    []labelsOnlySeries // The last one is the current series.
	err      *error             // Shared by all sources.
}

func (s *sourceLabelSet) open(limited bool) {
	p, err := s.matchingPostings()
	sorter, isLazy := s.Index.(seriesutil.LazySorter)
	switch {
	case err != nil:
		s.postings = index.ErrPostings(err)
	case limited && isLazy:
		s.postings = sorter.LazilySortedPostings(p, s.matchers)
	default:
		s.postings = s.withPrefetch(s.Index.SortedPostings(p), false)
	}
}

// Next implements storage.SeriesSet.
func (s *sourceLabelSet) Next() (found bool) {
	for !found && *s.err == nil {
		if !s.postings.Next() {
			*s.err = s.postings.Err()
			break
		}
		found, *s.err = s.load(s.postings.At())
	}
	return found
}

// load makes a series the current one, and reports whether it has a sample in the range.
func (s *sourceLabelSet) load(ref storage.SeriesRef) (bool, error) {
	if err := s.step(1); err != nil {
		return false, err
	}
	if has, err := s.hasSample(ref); !has || err != nil {
		return false, err
	}
	if err := s.Index.Series(ref, &s.b, nil); err != nil {
		return false, err
	}
	if len(s.batch) == cap(s.batch) {
		s.batch = make([]labelsOnlySeries, 0, seriesBatchSize)
	}
	s.batch = append(s.batch, labelsOnlySeries{s.b.Labels()})
	return true, nil
}

// At implements storage.SeriesSet.
func (s *sourceLabelSet) At() storage.Series { return &s.batch[len(s.batch)-1] }

// Err implements storage.SeriesSet.
func (s *sourceLabelSet) Err() error { return *s.err }

// Warnings implements storage.SeriesSet.
func (*sourceLabelSet) Warnings() annotations.Annotations { return nil }

type labelsOnlySeries struct{ labels labels.Labels }

// Labels implements storage.Series.
func (s *labelsOnlySeries) Labels() labels.Labels { return s.labels }

// Iterator implements storage.Series.
func (*labelsOnlySeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return chunkenc.NewNopIterator()
}

// NumSources returns 0, because the series holds no memory per source.
func (*labelsOnlySeries) NumSources() int { return 0 }

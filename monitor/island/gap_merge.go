// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/util/ordered"
	"github.com/deucaliondb/deucalion/internal/util/serieslist"
	own "github.com/deucaliondb/deucalion/storage"
)

// fillGap adds the series of the former islands to replicated. It matches them by their hashes, as
// PromQL does, because a sorted Select would cost a recovering leader more than the rule itself.
func fillGap(replicated storage.SeriesSet, local []storage.Series, sorted bool) storage.SeriesSet {
	all := make([]storage.Series, 0, len(local))
	byHash := make(map[uint64]*filledSeries, len(local))
	for n, s := range local {
		if filled := byHash[s.Labels().Hash()]; filled != nil {
			filled.islands = append(filled.islands, s)
		} else {
			filled = &filledSeries{islands: slices.Clip(local[n : n+1])}
			byHash[s.Labels().Hash()] = filled
			all = append(all, filled)
		}
	}
	for replicated.Next() {
		s := replicated.At()
		if filled := byHash[s.Labels().Hash()]; filled != nil {
			filled.replicated = s
		} else {
			all = append(all, s)
		}
	}
	if sorted {
		slices.SortFunc(all, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	}
	return serieslist.New(all, replicated)
}

// filledSeries is a series as it will be after the backfill.
type filledSeries struct {
	replicated storage.Series // May be nil.
	islands    []storage.Series
}

// filledIterator keeps the buffers of a filledSeries for the next one.
type filledIterator struct {
	sampleBuffer
	islands []*sampleBuffer
	missing []own.Sample
}

func (s *filledSeries) Labels() labels.Labels { return s.islands[0].Labels() }

// Iterator merges decoded samples, because decoding them again for the merge would make rules 40%
// more expensive.
func (s *filledSeries) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	it, ok := reuse.(*filledIterator)
	if !ok {
		it = &filledIterator{}
	}
	it.load(s.replicated)
	for n, local := range s.islands {
		if n == len(it.islands) {
			it.islands = append(it.islands, &sampleBuffer{})
		}
		it.islands[n].load(local)
		it.err = cmp.Or(it.err, it.islands[n].err)
	}
	inBackfillOrder(it.islands[:len(s.islands)], func(local *sampleBuffer, skipFailed bool) {
		it.missing = filter{skipFailed: skipFailed}.appendMissing(it.missing[:0], s.Labels(), local.samples, it.samples)
		it.samples = ordered.Insert(it.samples, it.missing, func(a, b own.Sample) int { return cmp.Compare(a.T, b.T) })
	})
	return it
}

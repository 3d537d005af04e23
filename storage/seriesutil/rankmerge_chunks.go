// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// MergeChunkSets is like MergeSets for chunk series.
func MergeChunkSets(combine CombineRanked, sets ...storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	ranked := make([]storage.ChunkSeriesSet, len(sets))
	for rank, s := range sets {
		ranked[rank] = rankChunkSet(s, rank)
	}
	return storage.NewMergeChunkSeriesSet(ranked, 0, combine.mergeChunks)
}

// mergeChunks decodes the versions of a series, and encodes their merge.
func (combine CombineRanked) mergeChunks(all ...storage.ChunkSeries) storage.ChunkSeries {
	all = slices.Clone(all) // The caller may reuse the slice.
	return &storage.ChunkSeriesEntry{Lset: all[0].Labels(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		decoded := make([]storage.Series, len(all))
		for i, s := range all {
			metas, err := storage.ExpandChunks(s.Iterator(nil))
			if err != nil {
				return failedChunks{err}
			}
			decoded[i] = rankedSeries{decode(s.Labels(), metas), s.(rankedChunkSeries).rank}
		}
		return storage.NewSeriesToChunkEncoder(combine.merge(decoded...)).Iterator(nil)
	}}
}

func decode(ls labels.Labels, metas []chunks.Meta) storage.Series {
	if len(metas) == 0 {
		return storage.NewListSeries(ls, nil)
	}
	all := make([]chunkenc.Iterable, len(metas))
	for i, m := range metas {
		all[i] = m.Chunk
	}
	return &storage.SeriesEntry{Lset: ls, SampleIteratorFn: func(it chunkenc.Iterator) chunkenc.Iterator {
		return storage.ChainSampleIteratorFromIterables(it, all)
	}}
}

type failedChunks struct{ err error }

func (failedChunks) Next() bool      { return false }
func (failedChunks) At() chunks.Meta { return chunks.Meta{} }
func (f failedChunks) Err() error    { return f.err }

type rankedChunkSeries struct {
	storage.ChunkSeries
	rank int
}

func rankChunkSet(set storage.ChunkSeriesSet, rank int) storage.ChunkSeriesSet {
	return mappedSet[storage.ChunkSeries]{set, func(s storage.ChunkSeries) storage.ChunkSeries { return rankedChunkSeries{s, rank} }}
}

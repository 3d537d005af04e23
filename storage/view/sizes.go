// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package view

import (
	"context"
	"hash/crc32"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/cardinality"
)

// ScanSizes implements cardinality.Scanner. It holds one series per source in memory, and decodes a
// chunk only if the index cannot tell whether the series has a sample in the range.
func (q *Querier) ScanSizes(ctx context.Context, mint int64, ms []*labels.Matcher, visit func(*cardinality.Series) error) error {
	mint = max(mint, q.MinTime)
	if mint > q.MaxTime {
		return nil
	}
	var merge mergeSet
	scans := make([]indexScan, len(q.Sources))
	for i, source := range q.Sources {
		scans[i] = newIndexScan(ctx, source, mint, q.MaxTime, nil)
		if err := scans[i].step(yieldInterval); err != nil {
			return err
		}
		set := source.find(ctx, q.MinTime, q.MaxTime, false, ms...)
		set.position = i
		merge.current = append(merge.current, set)
	}
	var series cardinality.Series
	for {
		merge.advanceCurrent()
		merge.takeWaiting()
		if merge.err != nil || len(merge.current) == 0 {
			return q.Note(merge.err)
		}
		series = cardinality.Series{Labels: merge.current[0].key, First: math.MaxInt64}
		for _, set := range merge.current {
			if err := scans[set.position].addSize(set, &series); err != nil {
				return q.Note(err)
			}
		}
		if series.Chunks == 0 {
			continue
		}
		if err := visit(&series); err != nil {
			return err
		}
	}
}

// addSize adds the current series of set, which reads the same source as s, to sum.
func (s *indexScan) addSize(set *sourceSet, sum *cardinality.Series) (err error) {
	if !set.decoded && !set.decode() {
		return set.err
	}
	var deleted tombstones.Intervals
	if s.Gone != nil {
		if deleted, err = s.Gone(set.ref, set.key); err != nil {
			return err
		}
	}
	for i, m := range set.metas {
		if visibleShare(m, set.mint, set.maxt, deleted) == 0 {
			continue
		}
		sum.First = min(sum.First, firstUndeleted(max(m.MinTime, set.mint), deleted))
		share := visibleShare(m, s.mint, s.maxt, deleted)
		found := s.isVisible(m.MaxTime, deleted) || s.isVisible(m.MinTime, deleted)
		if !found && share > 0 {
			if found, err = s.chunkHasSample(m, deleted); err != nil {
				return err
			}
		}
		if !found {
			continue
		}
		size, err := s.firstChunkBytes(set.metas[i:])
		if err != nil {
			return err
		}
		sum.Chunks++
		sum.ChunkBytes += share * float64(size)
		sum.IndexEntries += share / float64(len(set.metas))
	}
	return s.step(1)
}

// visibleShare returns the fraction of a chunk's time span that is in [mint, maxt] and not deleted.
func visibleShare(m chunks.Meta, mint, maxt int64, deleted tombstones.Intervals) float64 {
	mint, maxt = max(mint, m.MinTime), min(maxt, m.MaxTime)
	visible := span(mint, maxt)
	for _, d := range deleted {
		visible -= span(max(mint, d.Mint), min(maxt, d.Maxt))
	}
	return visible / span(m.MinTime, m.MaxTime)
}

// span returns the length of a closed range.
func span(mint, maxt int64) float64 {
	if maxt < mint {
		return 0
	}
	return float64(maxt-mint) + 1
}

// firstUndeleted returns the first time from t on that is not deleted. There must be one.
func firstUndeleted(t int64, deleted tombstones.Intervals) int64 {
	for _, d := range deleted {
		if d.InBounds(t) {
			t = d.Maxt + 1
		}
	}
	return t
}

// firstChunkBytes returns the size in a block of the first of some consecutive chunks. It does not
// read a chunk that another follows in the same segment.
func (s *indexScan) firstChunkBytes(metas []chunks.Meta) (int, error) {
	if s.Mapped && len(metas) > 1 {
		segment, start := chunks.BlockChunkRef(metas[0].Ref).Unpack()
		nextSegment, end := chunks.BlockChunkRef(metas[1].Ref).Unpack()
		if segment == nextSegment && start < end {
			return end - start, nil
		}
	}
	const framing = 1 + chunks.ChunkEncodingSize + crc32.Size // The length takes at least a byte.
	c, iterable, err := s.Chunks.ChunkOrIterable(metas[0])
	if err != nil {
		return 0, err
	}
	size := framing
	if merged, ok := iterable.(mergedChunk); ok {
		for _, part := range merged.Parts() {
			size += len(part.Chunk.Bytes())
		}
		return size, nil
	}
	size += len(c.Bytes())
	xor, isXOR := c.(*chunkenc.XORChunk)
	if r, ok := s.Chunks.(chunkRecycler); ok && isXOR {
		r.Recycle(xor)
	}
	return size, nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"context"
	"hash/crc32"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// ScanSizes implements CardinalityScanner. It holds few series in memory, and decodes a chunk only
// if the index cannot tell whether the series has a sample in the range.
func (q *Querier) ScanSizes(ctx context.Context, mint int64, ms []*labels.Matcher, visit func(*CardinalitySeries) error) error {
	mint = max(mint, q.MinTime)
	if mint > q.MaxTime {
		return nil
	}
	scan := func(ctx context.Context, sources []*Source, visit visitSize) error {
		return q.scanSources(ctx, sources, mint, ms, visit)
	}
	return scanInParallel(ctx, q.Sources, scan, func(s *CardinalitySeries) error {
		if s.Chunks == 0 {
			return nil
		}
		return visit(s)
	})
}

type visitSize = func(*CardinalitySeries) error

// scanSources is ScanSizes for some sources. It also visits the series without samples from mint on.
func (q *Querier) scanSources(ctx context.Context, sources []*Source, mint int64, ms []*labels.Matcher, visit visitSize) error {
	var merge mergeSet
	var scans []*sizeScan
	for _, source := range slices.Backward(sources) {
		s := &sizeScan{indexScan: newIndexScan(ctx, source, mint, q.MaxTime, nil)}
		if err := s.step(yieldInterval); err != nil {
			return err
		}
		s.set = source.find(ctx, q.MinTime, q.MaxTime, false, ms...)
		s.set.loadOrder, s.set.cache = len(scans), nil
		if block, ok := source.Index.(seriesutil.BlockSizer); ok {
			s.chunkLength = block.ChunkLengths()
			if len(scans) > 0 {
				s.set.cache = &labelBorrower{match: block.SeriesMatcher(), set: s.set, newer: scans[len(scans)-1].set}
			}
		}
		scans, merge.current = append(scans, s), append(merge.current, s.set)
	}
	var series CardinalitySeries
	for {
		merge.advanceCurrent()
		merge.takeWaiting()
		if merge.err != nil || len(merge.current) == 0 {
			return q.Note(merge.err)
		}
		series = CardinalitySeries{Labels: merge.current[0].key, First: math.MaxInt64}
		for _, set := range merge.current {
			if err := scans[set.loadOrder].addSize(&series); err != nil {
				return q.Note(err)
			}
		}
		if err := visit(&series); err != nil {
			return err
		}
	}
}

// labelBorrower lets a set use the labels of the next newer source, which is usually at the same
// series. Comparing labels is cheaper than decoding them. They stay valid, because sets at the same
// series advance together.
type labelBorrower struct {
	match      seriesutil.MatchSeries
	symbols    []uint32 // The result of match for the current series.
	set, newer *sourceSet
}

// Known implements seriesutil.LabelCacher.
func (b *labelBorrower) Known(ref storage.SeriesRef, _ int) (labels.Labels, int, bool) {
	var other []uint32
	if newer, ok := b.newer.cache.(*labelBorrower); ok {
		other = newer.symbols
	}
	b.symbols = nil
	// An exhausted set may still refer to borrowed memory that has been overwritten.
	if b.newer.decoded {
		b.symbols = b.match(ref, b.newer.key, other, &b.set.metas)
	}
	b.set.decoded = b.symbols != nil
	return b.newer.key, 0, b.set.decoded
}

// sizeScan is the part of ScanSizes that reads one source.
type sizeScan struct {
	indexScan
	set         *sourceSet
	chunkLength func(chunks.ChunkRef) int // Nil for a memtable.
	arena       seriesutil.Arena          // Holds the copies of a memtable's chunks.
}

// addSize adds the current series to sum, and marks it as consumed.
func (s *sizeScan) addSize(sum *CardinalitySeries) (err error) {
	set := s.set
	set.decoded = false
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
			if _, found, err = s.searchChunk(m, deleted); err != nil {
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
	if x, ok := set.index.(seriesutil.ArenaUser); ok && s.steps == 0 {
		s.arena.Reset()
		set.index = x.WithArena(&s.arena)
	}
	return s.step(1)
}

// visibleShare returns the fraction of a chunk's time span that is in [mint, maxt] and not deleted.
func visibleShare(m chunks.Meta, mint, maxt int64, deleted tombstones.Intervals) float64 {
	mint, maxt = max(mint, m.MinTime), min(maxt, m.MaxTime)
	if len(deleted) == 0 && mint == m.MinTime && maxt == m.MaxTime {
		return 1
	}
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
func (s *sizeScan) firstChunkBytes(metas []chunks.Meta) (int, error) {
	if s.Mapped && len(metas) > 1 {
		segment, start := chunks.BlockChunkRef(metas[0].Ref).Unpack()
		nextSegment, end := chunks.BlockChunkRef(metas[1].Ref).Unpack()
		if segment == nextSegment && start < end {
			return end - start, nil
		}
	}
	const framing = 1 + chunks.ChunkEncodingSize + crc32.Size // The length takes at least a byte.
	if s.chunkLength != nil {
		length := s.chunkLength(metas[0].Ref)
		if length > 0 {
			return framing + length, nil
		}
	}
	c, iterable, err := s.Chunks.ChunkOrIterable(metas[0])
	if err != nil {
		return 0, err
	}
	size := framing
	if merged, ok := iterable.(seriesutil.MergedChunk); ok {
		for _, part := range merged.Parts() {
			size += len(part.Chunk.Bytes())
		}
		return size, nil
	}
	return size + len(c.Bytes()), nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

const (
	defaultMaxBlockSpan = 31 * 24 * time.Hour
	// blocksPerRetentionSize limits the size of a block, because the size limit drops whole blocks.
	blocksPerRetentionSize = 10
)

// SetRetentionSize sets the function that returns the retention size in bytes, or 0 if there is
// none. The store itself only limits the size of compacted blocks with it.
func (s *Store) SetRetentionSize(bytes func() int64) { s.retentionSize.Store(&bytes) }

// SetRetentionTime sets the function that returns the retention time, or 0 if there is none. It only
// limits the time span of new blocks.
func (s *Store) SetRetentionTime(age func() time.Duration) { s.retentionTime.Store(&age) }

// RetentionSize returns the retention size in bytes, or 0 if there is none.
func (s *Store) RetentionSize() int64 {
	size := s.retentionSize.Load()
	if size == nil {
		return 0
	}
	return (*size)()
}

// maxBlockBytes returns the size that the output of a compaction must not exceed.
func (s *Store) maxBlockBytes() int64 {
	retained := s.RetentionSize()
	if retained <= 0 {
		return s.disk.MaxBlockBytes()
	}
	return min(s.disk.MaxBlockBytes(), retained/blocksPerRetentionSize)
}

// maxBlockSpan returns the time span that a new block should not exceed. newest is its highest
// timestamp, if that may be above those of the installed blocks.
func (s *storeState) maxBlockSpan(newest int64) time.Duration {
	newest = max(newest, s.blocksMaxTime())
	var retained time.Duration
	if age := s.retentionTime.Load(); age != nil {
		retained = (*age)()
	}
	// A new cluster has no cutoff while it imports its first blocks. Later, pending uploads and the undo
	// window can hold the cutoff back.
	cutoff := s.cutoff.Load()
	if retained > 0 && newest != NoTime {
		cutoff = max(cutoff, newest-retained.Milliseconds())
	}
	return cmp.Or(s.opts.MaxBlockSpan, compaction.MaxSpan(defaultMaxBlockSpan, newest, cutoff))
}

// blocksMaxTime returns the end of the newest block, or NoTime.
func (s *storeState) blocksMaxTime() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	newest := NoTime
	for _, b := range s.blocks {
		newest = max(newest, b.MaxTime())
	}
	return newest
}

// spaceToWrite returns the disk space that is needed to rewrite blocks of the given total size. The
// index writer sorts the postings in a temporary file, which is about half as large as the index.
func spaceToWrite(size compaction.Size) int64 {
	return size.LiveBytes() + min(size.IndexBytes, size.LiveBytes())/2
}

// measurement is the size of a block with certain tombstones and retention rules (see Expiry.Due).
type measurement struct {
	compaction.Size
	tombs *blocks.Tombstones
	rules uint64
}

// measureBlock updates b.size if the block's tombstones have changed. s.compactMu must be held.
func (s *Store) measureBlock(b *block) error {
	tombs := s.viewOf(b).tombs
	if b.size.tombs == tombs {
		return nil
	}
	size, err := sizeOf(s.ctx, blocks.Source{Block: b.Block, Dead: tombs})
	if err != nil {
		return fmt.Errorf("measure block %s: %w", b.Dir(), err)
	}
	b.size = measurement{Size: size, tombs: tombs}
	return nil
}

func (s *storeState) viewOf(b *block) blockView {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return b.viewLocked()
}

func sizeOf(ctx context.Context, b blocks.Source) (size compaction.Size, err error) {
	indexBytes, symbolBytes, postingsTableBytes := b.IndexSizes()
	size.Bytes, size.IndexBytes, size.TableBytes = b.Size(), indexBytes, max(symbolBytes, postingsTableBytes)
	if b.Dead.N == 0 {
		return size, nil
	}
	dead, err := countDeleted(ctx, b)
	// A rewrite copies all symbols. The rest of the index consists of series and their chunk lists.
	stats := b.Meta().Stats
	deadShare := min(float64(dead.series)/float64(max(stats.NumSeries, 1)), float64(dead.chunks)/float64(max(stats.NumChunks, 1)), 1)
	size.DeadBytes = dead.chunkBytes + int64(deadShare*float64(size.IndexBytes-symbolBytes))
	size.DeadBytes = min(size.DeadBytes, size.Bytes-symbolBytes)
	return size, err
}

// deletedCounts counts the series and chunks that tombstones cover entirely. Partly deleted ones
// count as live, because the result must not make a reservation too small.
type deletedCounts struct{ series, chunks, chunkBytes int64 }

func countDeleted(ctx context.Context, b blocks.Source) (dead deletedCounts, err error) {
	r, err := tier{r: b}.open()
	if err != nil {
		return dead, err
	}
	defer r.Close()
	var builder labels.ScratchBuilder
	var metas []chunks.Meta
	err = b.Dead.Iter(func(ref storage.SeriesRef, deleted tombstones.Intervals) error {
		if err := r.index.Series(ref, &builder, &metas); err != nil {
			return err
		}
		live := len(metas)
		for i, m := range metas {
			if !(tombstones.Interval{Mint: m.MinTime, Maxt: m.MaxTime}).IsSubrange(deleted) {
				continue
			}
			n, err := firstChunkBytes(r.chunks, metas[i:])
			if err != nil {
				return err
			}
			live--
			dead.chunks++
			dead.chunkBytes += n
		}
		if live == 0 {
			dead.series++
		}
		return progress.Advance(ctx)
	})
	return dead, err
}

// firstChunkBytes returns the size on disk of the first of some consecutive chunks. It reads the
// chunk only if no other follows it in the same segment.
func firstChunkBytes(r tsdb.ChunkReader, metas []chunks.Meta) (int64, error) {
	if len(metas) > 1 {
		segment, start := chunks.BlockChunkRef(metas[0].Ref).Unpack()
		nextSegment, end := chunks.BlockChunkRef(metas[1].Ref).Unpack()
		if segment == nextSegment {
			return int64(end - start), nil
		}
	}
	c, _, err := r.ChunkOrIterable(metas[0])
	if err != nil {
		return 0, err
	}
	const minOverhead = 1 + chunks.ChunkEncodingSize + crc32.Size // The length takes at least a byte.
	return int64(len(c.Bytes())) + minOverhead, nil
}

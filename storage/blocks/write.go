// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package blocks writes, hard-links, opens, verifies and removes the TSDB blocks of a
// storage.Store. Blocks are immutable. Deletes are tracked separately, as Tombstones.
package blocks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

const (
	minSegment = int64(1 << 20)
	// defaultSegment is the chunk segment size for blocks of unknown size.
	defaultSegment = 64 << 20
)

// Write creates a block under dir from the samples that the readers have in [m.MinTime, m.MaxTime),
// and returns its files. size is an estimate of the block's size in bytes. If there are no samples,
// no block is created and the file list is empty.
func (f *Folder) Write(ctx context.Context, dir string, m tsdb.BlockMeta, size int64, from ...tsdb.BlockReader) (Files, error) {
	f.onDisk()
	defer func(start time.Time) {
		f.metrics.Ran.Inc()
		f.metrics.Duration.Observe(time.Since(start).Seconds())
	}(time.Now())
	m.ULID = ulid.Make()
	if m.Compaction.Level == 0 {
		m.Compaction = tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{m.ULID}}
	}
	x := Files{ULID: m.ULID}
	if dir == f.dir {
		markOwn(x.Dir(dir))
	}
	floats := f.floats()
	segment := min(max(size, minSegment), chunks.DefaultChunkSegmentSize)
	m, err := create(ctx, x.Dir(dir), m, segment, func(m *tsdb.BlockMeta, cw tsdb.ChunkWriter, iw tsdb.IndexWriter) error {
		w := chunkWriter{cw, floats, f.metrics, m.Compaction.Level, progress.From(ctx)}
		return blockfile.Populator{}.PopulateBlock(ctx, f.metrics, f.logger, f.pool, newChunkMerger(floats), from, m, iw, w, tsdb.AllSortedPostings)
	})
	if err != nil || m.Stats.NumSamples == 0 {
		return Files{}, err
	}
	summed, err := SumContext(ctx, x.Dir(dir), x)
	if err != nil {
		return Files{}, errors.Join(err, os.RemoveAll(x.Dir(dir)))
	}
	return summed, nil
}

// Compact compacts one or more blocks into a new block under dir, omitting deleted samples and the
// symbols of deleted series. Its result is like that of Write.
func (f *Folder) Compact(ctx context.Context, dir string, from ...Source) (Files, error) {
	var metas []*tsdb.BlockMeta
	var readers []tsdb.BlockReader
	var size int64
	var pos uint64
	known := true
	for _, s := range from {
		used, err := s.usedSymbols(ctx, s.Dead)
		if err != nil {
			return Files{}, err
		}
		m := s.Meta()
		metas, readers, size = append(metas, &m), append(readers, withSymbols{s, used}), size+s.Size()
		pos, known = max(pos, s.Files.Pos), known && s.Files.Pos > 0
	}
	x, err := f.Write(ctx, dir, *tsdb.CompactBlockMetas(ulid.ULID{}, metas...), size, readers...)
	if known {
		x.Pos = pos
	}
	return x, err
}

// chunkWriter converts float chunks to the configured encoding. Like TSDB's compactor, it records
// chunk metrics for level 1 blocks.
type chunkWriter struct {
	tsdb.ChunkWriter
	floats  chunkenc.Encoding
	metrics *tsdb.CompactorMetrics
	level   int
	tracker *progress.Tracker
}

// WriteChunks implements tsdb.ChunkWriter.
func (w chunkWriter) WriteChunks(cs ...chunks.Meta) (err error) {
	for i := range cs {
		c := &cs[i]
		if e := c.Chunk.Encoding(); e != w.floats && chunkenc.CompatibleValues(e, w.floats) {
			parts := []chunkenc.Chunk{c.Chunk}
			if c.Chunk, err = recode(parts, encodingOf(parts, w.floats)); err != nil {
				return err
			}
		}
		if w.level == 1 {
			w.metrics.ChunkSize.Observe(float64(len(c.Chunk.Bytes())))
			w.metrics.ChunkSamples.Observe(float64(c.Chunk.NumSamples()))
			w.metrics.ChunkRange.Observe(float64(c.MaxTime - c.MinTime))
		}
	}
	w.tracker.Tick()
	return w.ChunkWriter.WriteChunks(cs...)
}

// Write creates a block in the new directory dir and returns m with its statistics filled in. open
// is called twice and must return the same series, sorted by labels the second time. The output
// depends only on the samples. If there are none, no directory is left behind. The files are
// synced, but not the directories. Write keeps no series in memory. Safe for concurrent use.
func Write(ctx context.Context, dir string, m tsdb.BlockMeta, open func() storage.SeriesSet) (tsdb.BlockMeta, error) {
	return create(ctx, dir, m, defaultSegment, func(m *tsdb.BlockMeta, cw tsdb.ChunkWriter, iw tsdb.IndexWriter) error {
		if err := writeSymbols(ctx, iw, open(), dir, memory.MaxSymbolBufferBytes()); err != nil {
			return err
		}
		return writeSeries(ctx, iw, cw, storage.NewSeriesSetToChunkSet(open()), &m.Stats)
	})
}

// create creates a block in the new directory dir and calls fill to write its content. It removes
// dir on error, or if the block has no samples.
func create(
	ctx context.Context, dir string, m tsdb.BlockMeta, segment int64,
	fill func(*tsdb.BlockMeta, tsdb.ChunkWriter, tsdb.IndexWriter) error,
) (_ tsdb.BlockMeta, err error) {
	defer func() {
		if err != nil || m.Stats.NumSamples == 0 {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	defer memory.BeginBackgroundWork()()
	m.Version = 1 // Set it in the returned meta too, because the uploader writes meta.json again.
	chunkWriter, err := newSegmentWriter(filepath.Join(dir, "chunks"), segment)
	if err != nil {
		return m, err
	}
	indexWriter, err := newIndexWriter(filepath.Join(dir, indexName))
	if err != nil {
		return m, errors.Join(err, chunkWriter.Close())
	}
	// The index writer and the sorters map what they have written.
	fault := fileutil.CatchFault(func() { err = fill(&m, chunkWriter, indexWriter) })
	err = errors.Join(err, fault, chunkWriter.Close())
	if err == nil && m.Stats.NumSamples > 0 {
		fault = fileutil.CatchFault(func() { err = indexWriter.finish(ctx) })
		err = errors.Join(err, fault)
	}
	if err = errors.Join(err, indexWriter.Close()); err != nil {
		return m, fmt.Errorf("write block: %w", err)
	}
	return m, WriteMeta(dir, m)
}

// writeSymbols writes all label names and values to the symbol table, which must precede the series
// in an index. If they need more memory than bufferBytes, it sorts them in a temporary file in dir.
func writeSymbols(ctx context.Context, w tsdb.IndexWriter, set storage.SeriesSet, dir string, bufferBytes int64) (err error) {
	symbols := newSymbolSorter(filepath.Join(dir, indexName+"_tmp_symbols"), bufferBytes)
	defer func() { err = errors.Join(err, symbols.close()) }()
	add := func(l labels.Label) error { return cmp.Or(symbols.add(l.Name), symbols.add(l.Value)) }
	for set.Next() {
		if err := cmp.Or(set.At().Labels().Validate(add), progress.Advance(ctx)); err != nil {
			return err
		}
	}
	if err := set.Err(); err != nil {
		return err
	}
	return symbols.each(ctx, w.AddSymbol)
}

func writeSeries(ctx context.Context, to tsdb.IndexWriter, chunkWriter tsdb.ChunkWriter, set storage.ChunkSeriesSet, stats *tsdb.BlockStats) error {
	var it chunks.Iterator
	var cs []chunks.Meta
	for ref := storage.SeriesRef(0); set.Next(); {
		cs = cs[:0]
		for it = set.At().Iterator(it); it.Next(); {
			cs = append(cs, it.At())
		}
		if err := errors.Join(it.Err(), progress.Advance(ctx)); err != nil {
			return err
		}
		if len(cs) == 0 {
			continue
		}
		if err := chunkWriter.WriteChunks(cs...); err != nil {
			return err
		}
		if err := to.AddSeries(ref, set.At().Labels(), cs...); err != nil {
			return err
		}
		ref++
		stats.NumSeries++
		stats.NumChunks += uint64(len(cs))
		for _, c := range cs {
			n := uint64(c.Chunk.NumSamples())
			stats.NumSamples += n
			if chunkenc.CompatibleValues(c.Chunk.Encoding(), chunkenc.EncXOR) {
				stats.NumFloatSamples += n
			} else {
				stats.NumHistogramSamples += n
			}
		}
	}
	return set.Err()
}

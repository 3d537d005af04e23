// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// WriteMetered is like Write, for a block whose size is not known in advance. Before each symbol and
// series, it calls admit with the sizes that the files would have if the block ended there. An error
// from admit aborts the write. Temporary files take less than the size of the index in addition.
func WriteMetered(
	ctx context.Context, dir string, m tsdb.BlockMeta, open func() storage.SeriesSet, admit func(chunkBytes, indexBytes int64) error,
) (tsdb.BlockMeta, error) {
	return create(ctx, dir, m, defaultSegment, func(m *tsdb.BlockMeta, cw tsdb.ChunkWriter, iw tsdb.IndexWriter) error {
		total := &meter{admit: admit}
		cw, iw = meteredChunks{cw, total}, meteredIndex{iw, total}
		// The symbols are sorted in memory, because admit could not account for their temporary file.
		if err := writeSymbols(ctx, iw, open(), dir, math.MaxInt64); err != nil {
			return err
		}
		return writeSeries(ctx, iw, cw, storage.NewSeriesSetToChunkSet(open()), &m.Stats)
	})
}

// Generous estimates of the parts of an index. The index cannot be measured, because its postings
// are only written at the end.
const (
	indexBytesPerSymbol = 48 // A postings list and its entry in the offset table, without the value.
	indexBytesPerSeries = 32
	indexBytesPerLabel  = 12
	indexBytesPerChunk  = 12
)

type meter struct {
	chunkBytes, indexBytes int64
	admit                  func(chunkBytes, indexBytes int64) error
}

func (m *meter) add(chunkBytes, indexBytes int) error {
	m.chunkBytes += int64(chunkBytes)
	m.indexBytes += int64(indexBytes)
	return m.admit(m.chunkBytes, m.indexBytes)
}

type meteredChunks struct {
	tsdb.ChunkWriter
	*meter
}

func (w meteredChunks) WriteChunks(cs ...chunks.Meta) error {
	size := 0
	for _, c := range cs {
		size += len(c.Chunk.Bytes()) + maxChunkOverhead
	}
	if err := w.add(size, 0); err != nil {
		return err
	}
	return w.ChunkWriter.WriteChunks(cs...)
}

type meteredIndex struct {
	tsdb.IndexWriter
	*meter
}

func (w meteredIndex) AddSymbol(symbol string) error {
	// A label value is in the symbol table and in the postings offset table.
	if err := w.add(0, indexBytesPerSymbol+2*len(symbol)); err != nil {
		return err
	}
	return w.IndexWriter.AddSymbol(symbol)
}

func (w meteredIndex) AddSeries(ref storage.SeriesRef, ls labels.Labels, cs ...chunks.Meta) error {
	if err := w.add(0, indexBytesPerSeries+indexBytesPerLabel*ls.Len()+indexBytesPerChunk*len(cs)); err != nil {
		return err
	}
	return w.IndexWriter.AddSeries(ref, ls, cs...)
}

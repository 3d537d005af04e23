// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	// entrySize is the alignment of series entries. A series ref is the entry's offset divided by it.
	entrySize = 16
	// fieldSize is the size of the length, the count and the checksum of a table or postings list.
	fieldSize = 4
	// firstSymbol is the offset of the first symbol in an index.
	firstSymbol = index.HeaderLen + 2*fieldSize
)

// indexWriter writes the index of a block. It implements tsdb.IndexWriter, and writes the same
// bytes as index.Writer.
//
// index.Writer allocates 24 MiB for buffers, and keeps all symbols and all postings of a label in
// maps. A flush runs when memory is scarce, often beside a compaction, so indexWriter keeps both on
// disk and needs about 4 MiB.
//
// Add all symbols, then at least one series, and then call finish. Close must always be called.
type indexWriter struct {
	out      *fileWriter
	toc      index.TOC
	postings postingsSorter
	buf      encoding.Encbuf

	numSymbols int
	lastSymbol string
	// These fields are set once the symbol table is complete.
	symbolFile *fileutil.MmapFile
	symbols    *symbolFinder

	lastSeries labels.Labels
	lastChunk  chunks.ChunkRef
}

func newIndexWriter(name string) (*indexWriter, error) {
	runs, err := createFile(name + "_tmp_postings")
	if err != nil {
		return nil, err
	}
	out, err := createFile(name)
	if err != nil {
		return nil, errors.Join(err, runs.file.Discard())
	}
	out.writeUint32(index.MagicIndex)
	out.write([]byte{index.FormatV2})
	out.write(make([]byte, 2*fieldSize)) // Filled in by finishSymbols.
	return &indexWriter{
		out:      out,
		toc:      index.TOC{Symbols: index.HeaderLen},
		postings: postingsSorter{out: runs, runPostings: defaultRunPostings, buffer: map[uint32]*[]uint64{}},
	}, nil
}

// AddSymbol adds a label name or value. Symbols must be added in ascending order.
func (w *indexWriter) AddSymbol(symbol string) error {
	if w.symbols != nil || w.numSymbols > 0 && symbol <= w.lastSymbol {
		return fmt.Errorf("symbol %q is out of order", symbol)
	}
	w.numSymbols++
	w.lastSymbol = symbol
	w.buf.Reset()
	w.buf.PutUvarintStr(symbol)
	w.out.write(w.buf.B)
	return w.out.err
}

func (w *indexWriter) finishSymbols() (err error) {
	start, end := w.toc.Symbols+fieldSize, w.out.pos
	if w.numSymbols == 0 {
		return errors.New("series added to an index without symbols")
	}
	if end-start > math.MaxUint32 {
		return index.ErrSymbolTableTooLarge
	}
	w.out.overwriteUint32(w.toc.Symbols, uint32(end-start))
	w.out.overwriteUint32(start, uint32(w.numSymbols))
	if w.symbolFile, err = w.out.mmap(); err != nil {
		return err
	}
	file := w.symbolFile.Bytes()
	w.out.writeUint32(crc32.Checksum(file[start:end], durable.Castagnoli))
	w.symbols, w.toc.Series = newSymbolFinder(file[firstSymbol:end], w.numSymbols), w.out.pos
	return nil
}

// AddSeries adds a series. Series must be added in label order. The ref is ignored, because a
// series is identified by its offset.
func (w *indexWriter) AddSeries(_ storage.SeriesRef, ls labels.Labels, cs ...chunks.Meta) error {
	if w.symbols == nil {
		if err := w.finishSymbols(); err != nil {
			return err
		}
	}
	if labels.Compare(ls, w.lastSeries) <= 0 {
		return fmt.Errorf("series %s is out of order: it follows %s", ls, w.lastSeries)
	}
	w.lastSeries.CopyFrom(ls)
	w.out.align(entrySize)
	if w.out.pos/entrySize > math.MaxUint32 {
		return index.ErrIndexExceeds64GiB
	}
	w.buf.Reset()
	if err := errors.Join(w.encodeLabels(ls, uint32(w.out.pos/entrySize)), w.encodeChunks(cs)); err != nil {
		return fmt.Errorf("series %s: %w", ls, err)
	}
	w.out.writeUvarint(w.buf.Len())
	w.out.writeSummed(w.buf.B)
	w.out.writeSum()
	return errors.Join(w.out.err, w.postings.out.err)
}

// encodeLabels appends ls to w.buf, and adds ref to the postings of each label.
func (w *indexWriter) encodeLabels(ls labels.Labels, ref uint32) error {
	w.postings.add(0, ref)
	w.buf.PutUvarint(ls.Len())
	var previous labelPair
	return ls.Validate(func(l labels.Label) error {
		name, nameFound := w.symbols.number(l.Name)
		value, valueFound := w.symbols.number(l.Value)
		if !nameFound || !valueFound {
			return fmt.Errorf("label %q is missing from the symbol table", l.Name)
		}
		pair := newLabelPair(name, value)
		if pair == previous { // A ref must not occur twice in a postings list.
			return fmt.Errorf("duplicate label %q", l.Name)
		}
		previous = pair
		w.buf.PutUvarint32(name)
		w.buf.PutUvarint32(value)
		w.postings.add(pair, ref)
		return nil
	})
}

// encodeChunks appends the time ranges and refs of cs to w.buf.
func (w *indexWriter) encodeChunks(cs []chunks.Meta) error {
	w.buf.PutUvarint(len(cs))
	for i, c := range cs {
		if c.Ref < w.lastChunk || c.MaxTime < c.MinTime || i > 0 && c.MinTime <= cs[i-1].MaxTime {
			return fmt.Errorf("chunk %d with time range [%d, %d] is out of order", c.Ref, c.MinTime, c.MaxTime)
		}
		if i == 0 {
			w.buf.PutVarint64(c.MinTime)
			w.buf.PutUvarint64(uint64(c.MaxTime - c.MinTime))
			w.buf.PutUvarint64(uint64(c.Ref))
		} else {
			w.buf.PutUvarint64(uint64(c.MinTime - cs[i-1].MaxTime))
			w.buf.PutUvarint64(uint64(c.MaxTime - c.MinTime))
			w.buf.PutVarint64(int64(c.Ref - w.lastChunk))
		}
		w.lastChunk = c.Ref
	}
	return nil
}

// finish writes the postings and the table of contents, and syncs the file.
func (w *indexWriter) finish(ctx context.Context) error {
	w.postings.writeRun()
	runs, err := w.postings.out.mmap()
	if err != nil {
		return err
	}
	defer runs.Close()
	w.toc.LabelIndices, w.toc.Postings = w.out.pos, w.out.pos
	w.out.align(refSize)
	firstList := w.out.pos
	numLists, err := w.writePostings(ctx, runs.Bytes())
	if err != nil {
		return err
	}
	w.toc.LabelIndicesTable, w.toc.PostingsTable = w.out.pos, w.out.pos
	if err := w.writeOffsetTable(ctx, runs.Bytes(), firstList, numLists); err != nil {
		return err
	}
	w.buf.Reset()
	for _, pos := range []uint64{w.toc.Symbols, w.toc.Series, w.toc.LabelIndices, w.toc.LabelIndicesTable, w.toc.Postings, w.toc.PostingsTable} {
		w.buf.PutBE64(pos)
	}
	w.out.writeSummed(w.buf.B)
	w.out.writeSum()
	return w.out.close()
}

func (w *indexWriter) writePostings(ctx context.Context, runs []byte) (numLists uint32, err error) {
	largest := 0
	err = w.postings.merge(ctx, runs, func(_ labelPair, pieces [][]byte, size int) {
		numLists, largest = numLists+1, max(largest, size)
		w.out.writeUint32(uint32(fieldSize + size))
		w.out.writeSummed(binary.BigEndian.AppendUint32(w.buf.B[:0], uint32(size/refSize)))
		for _, refs := range pieces {
			w.out.writeSummed(refs)
		}
		w.out.writeSum()
	})
	if uint64(largest)+fieldSize > math.MaxUint32 {
		return 0, errors.New("postings list exceeds 4 GiB")
	}
	return numLists, err
}

// writeOffsetTable writes the offset of each postings list, of which the first is at pos. It merges
// the runs again, because storing the offsets would take memory for each label pair.
func (w *indexWriter) writeOffsetTable(ctx context.Context, runs []byte, pos uint64, numLists uint32) error {
	w.out.writeUint32(0) // The length is filled in below.
	start := w.out.pos
	w.out.writeSummed(binary.BigEndian.AppendUint32(w.buf.B[:0], numLists))
	err := w.postings.merge(ctx, runs, func(p labelPair, _ [][]byte, size int) {
		var name, value []byte
		if p != 0 {
			n, v := p.symbols()
			name, value = w.symbols.symbol(n), w.symbols.symbol(v)
		}
		w.buf.Reset()
		w.buf.PutUvarint(2) // The number of strings in the key.
		w.buf.PutUvarintBytes(name)
		w.buf.PutUvarintBytes(value)
		w.buf.PutUvarint64(pos)
		w.out.writeSummed(w.buf.B)
		pos += uint64(size) + 3*fieldSize
	})
	if w.out.pos-start > math.MaxUint32 {
		return index.ErrPostingsOffsetTableTooLarge
	}
	w.out.overwriteUint32(w.toc.PostingsTable, uint32(w.out.pos-start))
	w.out.writeSum()
	return err
}

// Close releases the writer's files. The index is only valid if finish has succeeded.
func (w *indexWriter) Close() error {
	err := errors.Join(w.postings.out.file.Discard(), w.out.file.Discard())
	if w.symbolFile != nil {
		err = errors.Join(err, w.symbolFile.Close())
	}
	return err
}

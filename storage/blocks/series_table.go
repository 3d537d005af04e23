// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/query/fastpath"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// seriesTable decodes the series entries of a block's index. TSDB's own reader scans up to 31 other
// symbols to look up one, which dominates the cost of reading a series' labels. seriesTable instead
// stores the offset of every symbol, at a cost of four bytes each. If that would exceed maxBytes,
// it stores every second, fourth, ... offset, down to the density of TSDB's reader.
type seriesTable struct {
	dir         string
	maxBytes    int64
	once        sync.Once
	file        *fileutil.MmapFile
	data        byteSlice
	numSymbols  int
	strideBits  int
	symbols     []uint32 // Offset in data of every (1<<strideBits)-th symbol.
	err         error
	list        atomic.Pointer[seriesList]
	labelStarts atomic.Pointer[map[string]*labelStart] // See loadLabelStarts.
}

// byteSlice implements index.ByteSlice.
type byteSlice []byte

func (b byteSlice) Len() int { return len(b) }

func (b byteSlice) Range(start, end int) []byte { return b[start:end] }

const (
	indexName = "index"
	// versionOffset is the offset of the format version in an index file.
	versionOffset = 4
	// entrySize is the alignment of series entries. A series ref is the entry's offset divided by
	// it.
	entrySize = 16
	// maxStrideBits matches TSDB's reader, which stores the offset of every 32nd symbol.
	maxStrideBits = 5
)

func (e *seriesTable) open() error {
	e.once.Do(func() { e.err = e.load() })
	return e.err
}

func (e *seriesTable) load() error {
	file, err := fileutil.OpenMmapFile(filepath.Join(e.dir, indexName))
	if err != nil {
		return err
	}
	e.file, e.data = file, file.Bytes()
	if len(e.data) <= versionOffset || e.data[versionOffset] != index.FormatV2 {
		return fmt.Errorf("%w: index format version", errors.ErrUnsupported)
	}
	toc, err := index.NewTOCFromByteSlice(e.data)
	if err != nil {
		return err
	}
	d := encoding.NewDecbufAt(e.data, int(toc.Symbols), durable.Castagnoli)
	end := int(toc.Symbols) + 4 + d.Len()
	e.numSymbols = d.Be32int()
	for e.strideBits < maxStrideBits && 4*int64(e.numSymbols>>e.strideBits) > e.maxBytes {
		e.strideBits++
	}
	e.symbols = make([]uint32, e.numSymbols>>e.strideBits+1)
	for i := range e.numSymbols {
		if i&(1<<e.strideBits-1) == 0 {
			e.symbols[i>>e.strideBits] = uint32(end - d.Len())
		}
		d.UvarintBytes()
	}
	return d.Err()
}

func (e *seriesTable) close() error {
	e.once.Do(func() {}) // Prevent a later load. There are no readers left.
	if e.file == nil {
		return nil
	}
	return e.file.Close()
}

// Index implements tsdb.BlockReader.
func (b *Block) Index() (tsdb.IndexReader, error) {
	x, err := b.Block.Index()
	if err != nil {
		return nil, err
	}
	if err := b.series.open(); errors.Is(err, errors.ErrUnsupported) {
		return x, nil
	} else if err != nil {
		return nil, errors.Join(fmt.Errorf("index of block %s: %w", b.Dir(), err), x.Close())
	}
	return &indexReader{IndexReader: x, seriesTable: &b.series, block: b, cache: b.folder.labelCaches.get(b.Dir())}, nil
}

type indexReader struct {
	tsdb.IndexReader
	*seriesTable
	block *Block
	cache *labelCache // May be nil.
	scan  scan
}

var (
	_ fastpath.BlockSizer   = (*indexReader)(nil)
	_ fastpath.LabelCacher  = (*indexReader)(nil)
	_ fastpath.Prober       = (*indexReader)(nil)
	_ fastpath.RangeTester  = (*indexReader)(nil)
	_ fastpath.SeriesFinder = (*indexReader)(nil)
)

// Series implements tsdb.IndexReader.
func (x *indexReader) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	d := encoding.NewDecbufUvarintAt(&x.data, int(ref)*entrySize, durable.Castagnoli) // A pointer avoids an allocation.
	err := d.Err()
	if err == nil {
		err = x.decodeSeries(d.Get(), b, metas)
	}
	if err != nil {
		return fmt.Errorf("series %d of block %s: %w", ref, x.dir, err)
	}
	if metas == nil {
		x.countRead(0)
	} else {
		x.countRead(len(*metas))
	}
	return nil
}

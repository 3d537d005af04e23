// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// entries are the series in the index of a block. To find a name or a value, TSDB's own reader walks over up to 31 others: that is most of what it takes to
// read the labels of a series. This one knows where each begins, for four bytes each.
type entries struct {
	dir     string
	once    sync.Once
	file    *fileutil.MmapFile
	text    text
	symbols []uint32 // where each begins
	err     error
	known   atomic.Pointer[known]
}

// text implements index.ByteSlice.
type text []byte

func (b text) Len() int { return len(b) }

func (b text) Range(start, end int) []byte { return b[start:end] }

const (
	indexName = "index"
	// versionAt is where the version of an index stands.
	versionAt = 4
	// entrySize is the unit of references in an index.
	entrySize = 16
)

func (e *entries) open() error {
	e.once.Do(func() { e.err = e.load() })
	return e.err
}

func (e *entries) load() error {
	file, err := fileutil.OpenMmapFile(filepath.Join(e.dir, indexName))
	if err != nil {
		return err
	}
	e.file, e.text = file, file.Bytes()
	if len(e.text) <= versionAt || e.text[versionAt] != index.FormatV2 {
		return fmt.Errorf("%w: version of the index", errors.ErrUnsupported)
	}
	toc, err := index.NewTOCFromByteSlice(e.text)
	if err != nil {
		return err
	}
	d := encoding.NewDecbufAt(e.text, int(toc.Symbols), durable.Castagnoli)
	end := int(toc.Symbols) + 4 + d.Len()
	e.symbols = make([]uint32, d.Be32int())
	for i := range e.symbols {
		e.symbols[i] = uint32(end - d.Len())
		d.UvarintBytes()
	}
	return d.Err()
}

func (e *entries) symbol(_ context.Context, n uint32) (string, error) {
	if int(n) >= len(e.symbols) {
		return "", fmt.Errorf("there is no symbol %d", n)
	}
	d := encoding.Decbuf{B: e.text[e.symbols[n]:]}
	b := d.UvarintBytes()
	return unsafe.String(unsafe.SliceData(b), len(b)), d.Err() // labels.ScratchBuilder copies it
}

func (e *entries) close() error {
	e.once.Do(func() {}) // nobody reads any more
	if e.file == nil {
		return nil
	}
	return e.file.Close()
}

// Index is that of tsdb.BlockReader.
func (b *Block) Index() (tsdb.IndexReader, error) {
	x, err := b.Block.Index()
	if err != nil {
		return nil, err
	}
	if err := b.entries.open(); errors.Is(err, errors.ErrUnsupported) {
		return x, nil
	} else if err != nil {
		return nil, errors.Join(fmt.Errorf("index of block %s: %w", b.Dir(), err), x.Close())
	}
	return &indexReader{x, &b.entries, index.Decoder{LookupSymbol: b.entries.symbol}, b.entries.known.Load()}, nil
}

type indexReader struct {
	tsdb.IndexReader
	*entries
	decoder index.Decoder
	known   *known // may be nil
}

// Series implements tsdb.IndexReader.
func (x *indexReader) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	d := encoding.NewDecbufUvarintAt(x.text, int(ref)*entrySize, durable.Castagnoli)
	err := d.Err()
	if err == nil {
		err = x.decoder.Series(d.Get(), b, metas)
	}
	if err != nil {
		return fmt.Errorf("series %d of block %s: %w", ref, x.dir, err)
	}
	return nil
}

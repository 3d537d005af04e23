// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"encoding/binary"
	"fmt"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"
)

// TOCSize is the size of the table of contents at the end of an index: six offsets and a checksum.
const TOCSize = 6*8 + fieldSize

// IndexOptions configures an Index.
type IndexOptions struct {
	// OnError is called with each error of a read, other than a cancellation, and returns the error for
	// the caller. It must be set.
	OnError func(error) error
	// Remote means that a read of the file may be slow, except in the two tables. A postings list is then
	// read at once and kept in memory.
	Remote bool
}

// Index reads the index file of a block. It takes about three bytes of memory per label value. Safe for
// concurrent use.
type Index struct {
	file    File
	opts    IndexOptions
	toc     *index.TOC
	symbols symbolTable
	offsets offsetTable
	// refSize is the alignment of series entries. A series ref is the entry's offset divided by it.
	refSize int64
}

var _ tsdb.IndexReader = (*Index)(nil)

// NewIndex verifies the tables of an index, and returns its reader.
func NewIndex(f File, opts IndexOptions) (*Index, error) {
	var buf []byte
	header, err := readAt(f, 0, index.HeaderLen, &buf)
	if err != nil {
		return nil, fmt.Errorf("index header: %w", err)
	}
	magic, version := binary.BigEndian.Uint32(header), int(header[fieldSize])
	if magic != index.MagicIndex {
		return nil, fmt.Errorf("index has the invalid magic number %x", magic)
	}
	if version < index.FormatV1 || version > index.FormatV3 {
		return nil, fmt.Errorf("unknown index file version %d", version)
	}
	x := &Index{file: f, opts: opts, refSize: 16}
	toc, err := readAt(f, f.Size()-TOCSize, TOCSize, &buf)
	if err == nil {
		x.toc, err = ParseTOC(toc)
	}
	if err != nil {
		return nil, fmt.Errorf("read TOC: %w", err)
	}
	if version == index.FormatV1 {
		return x, x.loadV1()
	}
	if err := x.symbols.load(f, int64(x.toc.Symbols), nil); err != nil {
		return nil, err
	}
	return x, x.offsets.load(f, int64(x.toc.PostingsTable))
}

// ParseTOC verifies and decodes the last TOCSize bytes of an index.
func ParseTOC(toc []byte) (*index.TOC, error) { return index.NewTOCFromByteSlice(byteSlice(toc)) }

type byteSlice []byte

func (b byteSlice) Len() int { return len(b) }

func (b byteSlice) Range(start, end int) []byte { return b[start:end] }

// fail passes err, which may be nil, through IndexOptions.OnError.
func (x *Index) fail(err error) error {
	if err == nil {
		return nil
	}
	return x.opts.OnError(err)
}

// Close does nothing, because the caller owns the file.
func (*Index) Close() error { return nil }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/fileutil"
)

func (b *Block) openSegments() error {
	dir := filepath.Join(b.dir, "chunks")
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if _, err := strconv.ParseUint(e.Name(), 10, 64); err != nil {
			continue
		}
		segment, err := fileutil.OpenMapped(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		b.segments = append(b.segments, segment)
		header, err := readAt(segment, 0, chunks.SegmentHeaderSize, new([]byte))
		if err != nil {
			return fmt.Errorf("header of chunk segment %s: %w", e.Name(), err)
		}
		magic, version := binary.BigEndian.Uint32(header), header[chunks.MagicChunksSize]
		if magic != chunks.MagicChunks || version != 1 {
			return fmt.Errorf("chunk segment %s has the invalid magic number %x or version %d", e.Name(), magic, version)
		}
	}
	return nil
}

// CopyChunk copies a chunk into *buf, which it grows if necessary, and returns its data. The caller
// must have an open reader of the block.
func (b *Block) CopyChunk(ref chunks.ChunkRef, buf *[]byte) (chunkenc.Encoding, []byte, error) {
	segment, offset := chunks.BlockChunkRef(ref).Unpack()
	if segment >= len(b.segments) {
		return 0, nil, b.fail(fmt.Errorf("chunk segment %d does not exist", segment+1))
	}
	record, err := readRecord(b.segments[segment], int64(offset), chunks.ChunkEncodingSize, buf)
	if err != nil {
		return 0, nil, b.fail(fmt.Errorf("chunk at offset %d of segment %d: %w", offset, segment+1, err))
	}
	data := record[chunks.ChunkEncodingSize:]
	failpoint.Read(b.dir, len(data))
	return chunkenc.Encoding(record[0]), data, nil
}

// chunkReader implements tsdb.ChunkReader and seriesutil.ChunkCopier.
type chunkReader struct{ *Block }

func (r chunkReader) ChunkOrIterable(m chunks.Meta) (chunkenc.Chunk, chunkenc.Iterable, error) {
	buf := getBuffer()
	defer putBuffer(buf)
	encoding, data, err := r.CopyChunk(m.Ref, buf)
	if err != nil {
		return nil, nil, err
	}
	c, err := chunkenc.FromData(encoding, append([]byte(nil), data...))
	if err != nil {
		return nil, nil, r.fail(err)
	}
	return c, nil, nil
}

func (r chunkReader) Close() error {
	r.readers.Done()
	return nil
}

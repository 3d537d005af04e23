// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/tsdb/chunks"
)

const (
	segmentVersion = 1
	// maxChunkOverhead is the most that a segment adds to the data of a chunk.
	maxChunkOverhead = chunks.MaxChunkLengthFieldSize + chunks.ChunkEncodingSize + crc32.Size
)

// segmentWriter writes the chunk segments of a block. It implements tsdb.ChunkWriter, and writes
// the same bytes as chunks.Writer without that type's 8 MiB buffer. It does not preallocate
// segments either, so that a block never takes more disk space than was reserved for it.
type segmentWriter struct {
	dir         string
	segmentSize uint64
	segments    uint64
	out         *fileWriter // The current segment, or nil.
}

func newSegmentWriter(dir string, segmentSize int64) (*segmentWriter, error) {
	return &segmentWriter{dir: dir, segmentSize: uint64(segmentSize)}, os.MkdirAll(dir, 0o777)
}

// WriteChunks writes the chunks and sets their refs.
func (w *segmentWriter) WriteChunks(cs ...chunks.Meta) error {
	if w.out == nil {
		if err := w.nextSegment(); err != nil {
			return err
		}
	}
	end := w.out.pos // An upper bound. Using it cuts segments at the same chunks as TSDB does.
	for i := range cs {
		data := cs[i].Chunk.Bytes()
		size := uint64(len(data)) + maxChunkOverhead
		if end > chunks.SegmentHeaderSize && end+size > w.segmentSize {
			if err := w.nextSegment(); err != nil {
				return err
			}
			end = w.out.pos
		}
		end += size
		cs[i].Ref = chunks.ChunkRef(chunks.NewBlockChunkRef(w.segments-1, w.out.pos))
		w.out.writeUvarint(len(data))
		w.out.writeSummed(append(w.out.scratch[:0], byte(cs[i].Chunk.Encoding())))
		w.out.writeSummed(data)
		w.out.writeSum()
	}
	return w.out.err
}

func (w *segmentWriter) nextSegment() (err error) {
	if err := w.Close(); err != nil {
		return err
	}
	w.segments++
	if w.out, err = createFile(filepath.Join(w.dir, fmt.Sprintf("%06d", w.segments))); err != nil {
		return err
	}
	w.out.writeUint32(chunks.MagicChunks)
	w.out.write([]byte{segmentVersion, 0, 0, 0})
	return nil
}

// Close completes the current segment.
func (w *segmentWriter) Close() error {
	out := w.out
	if out == nil {
		return nil
	}
	w.out = nil
	return out.close()
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/prometheus/prometheus/tsdb/fileutil"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// writeBufferSize is the buffer size of a fileWriter.
const writeBufferSize = 256 << 10

// fileWriter writes a new file sequentially. After an error it ignores all writes, so callers only
// have to check err once in a while.
type fileWriter struct {
	file    *durable.File
	buf     *bufio.Writer
	pos     uint64
	crc     uint32 // Checksum of the bytes that writeSummed has written since the last writeSum.
	err     error
	scratch [16]byte
}

func createFile(name string) (*fileWriter, error) {
	f, err := durable.Create(name)
	if err != nil {
		return nil, err
	}
	return &fileWriter{file: f, buf: bufio.NewWriterSize(f, writeBufferSize)}, nil
}

func (w *fileWriter) write(b []byte) {
	if w.err == nil {
		_, w.err = w.buf.Write(b)
		w.pos += uint64(len(b))
	}
}

func (w *fileWriter) writeUint32(x uint32) { w.write(binary.BigEndian.AppendUint32(w.scratch[:0], x)) }

func (w *fileWriter) writeUvarint(x int) { w.write(binary.AppendUvarint(w.scratch[:0], uint64(x))) }

// writeSummed is like write, but includes b in the next checksum.
func (w *fileWriter) writeSummed(b []byte) {
	w.crc = crc32.Update(w.crc, durable.Castagnoli, b)
	w.write(b)
}

// writeSum writes the current checksum and starts a new one.
func (w *fileWriter) writeSum() {
	w.writeUint32(w.crc)
	w.crc = 0
}

// align writes zeros up to the next multiple of n, which must not exceed 16.
func (w *fileWriter) align(n uint64) {
	clear(w.scratch[:])
	w.write(w.scratch[:(n-w.pos%n)%n])
}

// overwriteUint32 replaces four bytes that have already been written.
func (w *fileWriter) overwriteUint32(pos uint64, x uint32) {
	if w.flush() == nil {
		_, w.err = w.file.WriteAt(binary.BigEndian.AppendUint32(w.scratch[:0], x), int64(pos))
	}
}

func (w *fileWriter) flush() error {
	if w.err == nil {
		w.err = w.buf.Flush()
	}
	return w.err
}

// mmap maps the bytes written so far into memory. There must be at least one.
func (w *fileWriter) mmap() (*fileutil.MmapFile, error) {
	if err := w.flush(); err != nil {
		return nil, err
	}
	return fileutil.OpenMmapFile(w.file.Name())
}

// close syncs and closes the file, or removes it if a write has failed.
func (w *fileWriter) close() error {
	if err := w.flush(); err != nil {
		return errors.Join(err, w.file.Discard())
	}
	return w.file.Close()
}

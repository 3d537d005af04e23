// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"sync"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// A record is a length, a body, and the CRC-32C of the body.

const (
	// fieldSize is the size of a checksum, of a series ref, and of a length that is not a varint.
	fieldSize = 4
	// usualRecordSize lets one copy get both the length and the body of most series and many chunks.
	usualRecordSize = 128
	pageSize        = 4 << 10
	// pieceSize is how much of a large record is in memory while it is verified.
	pieceSize = 64 << 10
)

var (
	errChecksum = errors.New("checksum mismatch")
	errSize     = errors.New("invalid size")
	errSymbol   = errors.New("unknown symbol")
)

// File is a file of a block.
type File interface {
	io.ReaderAt
	Size() int64
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

func getBuffer() *[]byte { return buffers.Get().(*[]byte) }

func putBuffer(buf *[]byte) {
	if cap(*buf) <= 2*pieceSize {
		buffers.Put(buf)
	}
}

// readAt copies size bytes into *buf, which it grows if necessary.
func readAt(f File, offset, size int64, buf *[]byte) ([]byte, error) {
	if offset < 0 || size > f.Size()-offset {
		return nil, errSize
	}
	if size > int64(cap(*buf)) {
		*buf = make([]byte, max(size, min(2*int64(cap(*buf)), pieceSize)))
	}
	_, err := f.ReadAt((*buf)[:size], offset)
	return (*buf)[:size], err
}

// readLength reads a length of fieldSize bytes, and checks that its record is within the file.
func readLength(f File, offset int64, buf *[]byte) (int64, error) {
	field, err := readAt(f, offset, fieldSize, buf)
	if err != nil {
		return 0, err
	}
	size := int64(binary.BigEndian.Uint32(field))
	if offset+size+2*fieldSize > f.Size() {
		return 0, errSize
	}
	return size, nil
}

// readRecord returns the verified body of a record whose length is a varint. That length omits the
// first uncounted bytes of the body.
func readRecord(f File, offset, uncounted int64, buf *[]byte) ([]byte, error) {
	// The next page may be unreadable, or may have to be fetched from a bucket.
	inPage := min(usualRecordSize, pageSize-offset%pageSize, f.Size()-offset)
	head, err := readAt(f, offset, max(inPage, binary.MaxVarintLen32), buf)
	if err != nil {
		return nil, err
	}
	length, n := binary.Uvarint(head[:binary.MaxVarintLen32])
	offset += int64(n)
	size := int64(length) + uncounted
	if n <= 0 || offset+size+fieldSize > f.Size() {
		return nil, errSize
	}
	if int64(n)+size+fieldSize <= int64(len(head)) {
		return verifyBody(head[n:], size)
	}
	if size > pieceSize { // A corrupt length must not cause a huge allocation.
		if err := verifyInPieces(f, offset, size, pieceSize, buf, func([]byte, uint32) {}); err != nil {
			return nil, err
		}
	}
	return readBody(f, offset, size, buf)
}

// readBody returns the verified body of a record.
func readBody(f File, offset, size int64, buf *[]byte) ([]byte, error) {
	data, err := readAt(f, offset, size+fieldSize, buf)
	if err != nil {
		return nil, err
	}
	return verifyBody(data, size)
}

// verifyBody returns the first size bytes of data, if their checksum follows them.
func verifyBody(data []byte, size int64) ([]byte, error) {
	if crc32.Checksum(data[:size], durable.Castagnoli) != binary.BigEndian.Uint32(data[size:]) {
		return nil, errChecksum
	}
	return data[:size], nil
}

// verifyInPieces verifies the body of a record. It passes each piece to visit, with the checksum of
// the body up to the end of that piece. The pieces are only correct if there is no error.
func verifyInPieces(f File, offset, size, step int64, buf *[]byte, visit func(piece []byte, sum uint32)) error {
	var sum uint32
	for end := offset + size; ; offset += step {
		n := min(step, end-offset)
		data, err := readAt(f, offset, n+fieldSize, buf)
		if err != nil {
			return err
		}
		sum = crc32.Update(sum, durable.Castagnoli, data[:n])
		visit(data[:n], sum)
		switch {
		case offset+n < end:
		case sum != binary.BigEndian.Uint32(data[n:]):
			return errChecksum
		default:
			return nil
		}
	}
}

// varints reads a sequence of varints. After an error, at is beyond the end and all values are 0.
// It is faster than encoding.Decbuf, whose calls would take a quarter of an instant query.
type varints struct {
	b  []byte
	at int
}

func (r *varints) uvarint() uint64 {
	if r.at < len(r.b) && r.b[r.at] < 0x80 {
		r.at++
		return uint64(r.b[r.at-1])
	}
	// Symbol references and time differences mostly take two or three bytes.
	if r.at+2 < len(r.b) {
		b := r.b[r.at : r.at+3]
		low := uint64(b[0]&0x7f) | uint64(b[1]&0x7f)<<7
		if b[1] < 0x80 {
			r.at += 2
			return low
		}
		if b[2] < 0x80 {
			r.at += 3
			return low | uint64(b[2])<<14
		}
	}
	v, n := binary.Uvarint(r.b[min(r.at, len(r.b)):])
	r.at += n
	if n <= 0 {
		r.at = len(r.b) + 1
	}
	return v
}

func (r *varints) varint() int64 {
	v := r.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

// bytes reads a string with its length.
func (r *varints) bytes() []byte {
	size := r.uvarint()
	if r.failed() || size > uint64(len(r.b)-r.at) {
		r.at = len(r.b) + 1
		return nil
	}
	r.at += int(size)
	return r.b[r.at-int(size) : r.at]
}

func (r *varints) more() bool { return r.at < len(r.b) }

func (r *varints) failed() bool { return r.at > len(r.b) }

func (r *varints) err() error {
	if r.failed() {
		return errSize
	}
	return nil
}

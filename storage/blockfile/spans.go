// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// ErrChanged means that a table or a long postings list was intact when it was first read, and no
// longer is.
var ErrChanged = errors.New("changed since it was verified")

// spans divides the body of a large record, so that a part of it can be verified alone. Each bound
// has the intermediate value of the record's CRC. The final value has matched the checksum on the
// disk, which vouches for all of them.
type spans struct {
	file   File
	start  int64   // Offset of the body in the file.
	bounds []bound // Span i lies between bounds i and i+1.
}

type bound struct {
	offset uint32 // Relative to spans.start.
	sum    uint32 // CRC-32C of the body before offset.
}

func (s *spans) count() int { return len(s.bounds) - 1 }

// read returns a verified copy of span i in *buf.
func (s *spans) read(i int, buf *[]byte) ([]byte, error) {
	from, to := s.bounds[i], s.bounds[i+1]
	offset := s.start + int64(from.offset)
	data, err := readAt(s.file, offset, int64(to.offset-from.offset), buf)
	if err == nil && crc32.Update(from.sum, durable.Castagnoli, data) != to.sum {
		err = errChecksum
	}
	if err != nil {
		return nil, fmt.Errorf("the index at offset %d has %w: %w", offset, ErrChanged, err)
	}
	return data, nil
}

// tableScan reads a table, which is a record with a count and that many entries.
type tableScan struct {
	spans
	size int64  // Of the body.
	base int64  // Offset of r.b in the body.
	sum  uint32 // CRC-32C of the body before r.b[summed].
	// r holds the part of the body that is in memory.
	r      varints
	summed int
	buf    []byte
}

// scanTable verifies the table at offset, and divides it into spans. readEntry reads the next entry,
// and reports whether a span starts with it. If r fails, readEntry must have no effect, because it is
// called again with more data. The entries are only correct if there is no error.
func scanTable(f File, offset int64, readEntry func(r *varints, offset int64) (startsSpan bool)) (_ spans, err error) {
	s := &tableScan{spans: spans{file: f, start: offset + fieldSize}}
	s.size, err = readLength(f, offset, &s.buf)
	if err != nil {
		return spans{}, err
	}
	if err := s.refill(0); err != nil {
		return spans{}, err
	}
	if len(s.r.b) < fieldSize {
		return spans{}, errSize
	}
	s.r.at = fieldSize
	for n := binary.BigEndian.Uint32(s.r.b); n > 0; {
		at := s.r.at
		startsSpan := readEntry(&s.r, s.start+s.base+int64(at))
		if s.r.failed() {
			if err := s.refill(at); err != nil {
				return spans{}, err
			}
			continue
		}
		if startsSpan {
			s.addBound(at)
		}
		n--
	}
	s.addBound(s.r.at)
	s.bounds = slices.Clone(s.bounds) // Drops the spare capacity.
	return s.spans, s.verifyRest()
}

func (s *tableScan) sumUpTo(at int) {
	s.sum, s.summed = crc32.Update(s.sum, durable.Castagnoli, s.r.b[s.summed:at]), at
}

func (s *tableScan) addBound(at int) {
	s.sumUpTo(at)
	s.bounds = append(s.bounds, bound{uint32(s.base) + uint32(at), s.sum})
}

// refill reads more of the body, starting at s.r.b[at].
func (s *tableScan) refill(at int) (err error) {
	// A label set is smaller, so a larger entry is corrupt, and must not cause a huge allocation.
	const maxEntrySize = 32 << 20
	partial := int64(len(s.r.b) - at)
	atEnd := s.base+int64(len(s.r.b)) == s.size
	if atEnd || partial >= maxEntrySize {
		return errSize
	}
	s.sumUpTo(at)
	s.base += int64(at)
	s.r.at, s.summed = 0, 0
	s.r.b, err = readAt(s.file, s.start+s.base, min(max(pieceSize, 2*partial), s.size-s.base), &s.buf)
	return err
}

// verifyRest adds any bytes after the last entry to the checksum, and compares it.
func (s *tableScan) verifyRest() error {
	for s.base+int64(len(s.r.b)) < s.size {
		if err := s.refill(len(s.r.b)); err != nil {
			return err
		}
	}
	s.sumUpTo(len(s.r.b))
	stored, err := readAt(s.file, s.start+s.size, fieldSize, &s.buf)
	if err == nil && binary.BigEndian.Uint32(stored) != s.sum {
		return errChecksum
	}
	return err
}

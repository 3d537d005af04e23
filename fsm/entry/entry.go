// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package entry is the format of log entries. It knows nothing of the state that
// they change.
//
// An entry is a version byte, a kind byte, a payload and a CRC-32C of all before
// it. Each kind has a type, with what encodes and decodes it beside.
package entry

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

var (
	// ErrFormat is an entry that this version cannot read. The node must stop: to skip it would make this node differ
	// from the others.
	ErrFormat = errors.New("unreadable log entry")
	// ErrNewer is what a newer version has made. Nothing is wrong with it; this node must be upgraded.
	ErrNewer = errors.New("made by a newer version")
	// ErrSection is a part of an entry, or of a snapshot's state, that this version does not know.
	ErrSection = errors.New("unknown section or record")
)

const (
	// version is the version of the entry format. A new kind needs no new version,
	// but must not be proposed before every member knows it.
	version = 2

	headSize = 2 // version and kind
	// SumBytes is how many bytes at the end of an entry are its checksum.
	SumBytes = 4
)

func newEntry(k Kind) []byte { return []byte{version, byte(k)} }

// seal appends the checksum: not every log store verifies what it reads.
func seal(b []byte) []byte {
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, durable.Castagnoli))
}

// Open checks an entry and returns its kind and payload, which share b's memory.
func Open(b []byte) (Kind, []byte, error) {
	if len(b) < headSize+SumBytes {
		return 0, nil, fmt.Errorf("%w: %d bytes", ErrFormat, len(b))
	}
	body, tail := b[:len(b)-SumBytes], b[len(b)-SumBytes:]
	if want, got := binary.LittleEndian.Uint32(tail), crc32.Checksum(body, durable.Castagnoli); want != got {
		return 0, nil, fmt.Errorf("%w: CRC-32C %08x, want %08x", ErrFormat, got, want)
	}
	switch v := body[0]; {
	case v < version:
		return 0, nil, fmt.Errorf("%w: format version %d is older than the first release", ErrFormat, v)
	case v > version:
		return 0, nil, fmt.Errorf("%w, %w: format version %d; this node knows %d and must be upgraded", ErrFormat, ErrNewer, v, version)
	}
	return Kind(body[1]), body[headSize:], nil
}

// SortedKeys is the order in which maps are encoded.
func SortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }

// AppendString encodes a string with its length.
func AppendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// ReadString reads a string of its own: the decoder's shares the entry's memory, and
// panics on a length of 2^63 or more.
func ReadString(d *encoding.Decbuf) string {
	n := d.Uvarint64()
	if n > uint64(d.Len()) {
		d.E = encoding.ErrInvalidSize
		return ""
	}
	s := string(d.B[:n])
	d.B = d.B[n:]
	return s
}

// Done reports a decoding error, or bytes that are left.
func Done(d *encoding.Decbuf) error {
	if err := d.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	if d.Len() > 0 {
		return fmt.Errorf("%w: %d trailing bytes", ErrFormat, d.Len())
	}
	return nil
}

// walk reads a record without keeping anything.
type walk struct{ encoding.Decbuf }

// count reads the number of things of at least size bytes each.
func (w *walk) count(size int) int {
	n := w.Uvarint64()
	if n > uint64(w.Len()/size) {
		w.E = encoding.ErrInvalidSize
		return 0
	}
	return int(n)
}

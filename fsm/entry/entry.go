// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package entry defines the format of Raft log entries, and when writers propose them (beat*.go,
// mode.go). Package fsm applies them.
//
// An entry consists of a version byte, a kind byte, a payload, and a CRC-32C of all preceding bytes
// (little endian). Each kind has a Go type and an Encode function, and is read with Decode.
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

	"github.com/deucaliondb/deucalion/internal/durable"
)

var (
	// ErrFormat means that this version cannot read an entry. The node must stop, because skipping
	// the entry would make its state diverge from the other nodes.
	ErrFormat = errors.New("unreadable log entry")
	// ErrNewer means that data was written by a newer version. The data is not corrupt, but this
	// node must be upgraded to read it.
	ErrNewer = errors.New("made by a newer version")
	// ErrSection means that an entry or a snapshot's state file has a section that this version
	// does not know.
	ErrSection = errors.New("unknown section or record")
)

const (
	// version is the version of the entry framing. A new kind does not need a new version, but must
	// not be proposed until every member supports it.
	version = 2

	headerSize = 2 // The version and kind bytes.
	// SumBytes is the size of the checksum at the end of an entry.
	SumBytes = 4
	// MaxBytes is the maximum encoded size of an entry. See cluster.MaxEntryBytes, and size.go.
	MaxBytes = 32 << 20
)

func newEntry(k Kind) []byte { return []byte{version, byte(k)} }

// seal appends the checksum. Entries carry their own, because not every log store verifies the data
// that it reads.
func seal(b []byte) []byte {
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, durable.Castagnoli))
}

// Open verifies the checksum and version of an entry, and returns its kind and payload. The payload
// aliases b.
func Open(b []byte) (Kind, []byte, error) {
	if len(b) < headerSize+SumBytes {
		return 0, nil, fmt.Errorf("%w: entry is only %d bytes long", ErrFormat, len(b))
	}
	body, tail := b[:len(b)-SumBytes], b[len(b)-SumBytes:]
	if want, got := binary.LittleEndian.Uint32(tail), crc32.Checksum(body, durable.Castagnoli); want != got {
		return 0, nil, fmt.Errorf("%w: CRC-32C %08x, want %08x", ErrFormat, got, want)
	}
	switch v := body[0]; {
	case v < version:
		return 0, nil, fmt.Errorf("%w: format version %d is older than the first release", ErrFormat, v)
	case v > version:
		return 0, nil, fmt.Errorf("%w, %w: format version %d; this node supports version %d and must be upgraded",
			ErrFormat, ErrNewer, v, version)
	}
	return Kind(body[1]), body[headerSize:], nil
}

// SortedKeys returns the keys of m in sorted order, which makes the encoding of maps deterministic.
func SortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }

// AppendString appends s to b, prefixed with its length as a uvarint.
func AppendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// ReadString decodes a string written by AppendString and returns a copy. Decbuf's own method is
// not used, because its result aliases the entry and it panics on a length of 2^63 or more.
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

// Done returns an ErrFormat if d has encountered an error or has unread bytes.
func Done(d *encoding.Decbuf) error {
	if err := d.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	if d.Len() > 0 {
		return fmt.Errorf("%w: %d trailing bytes", ErrFormat, d.Len())
	}
	return nil
}

// scanner is a Decbuf with helpers that validate untrusted input without allocating.
type scanner struct{ encoding.Decbuf }

// count reads the number of elements in a list. It fails if the remaining input cannot hold that
// many elements of at least size bytes.
func (w *scanner) count(size int) int {
	if w.E == nil && len(w.B) > 0 && w.B[0] == 0 {
		w.B = w.B[1:]
		return 0
	}
	n, rest := w.Uvarint64(), uint64(w.Len())
	if n > rest || n*uint64(size) > rest {
		w.E = encoding.ErrInvalidSize
		return 0
	}
	return int(n)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	// checksumVersion is the first byte of a stored entry's extensions. checksumHeaderSize is the
	// size of the header, a version byte and a CRC-32C, that precedes Raft's own extensions.
	checksumVersion    = 1
	checksumHeaderSize = 1 + 4
)

// checksumLog adds a checksum to every entry. Neither log store verifies the data that it reads, so
// Raft would otherwise apply and replicate corrupt entries. The checksum is kept in the extensions
// of the stored copy only. checksumLog also maintains the end marker.
type checksumLog struct {
	LogStore
	dir string // Used in error messages.
	end *endMarker
}

// entryChecksum returns the checksum of all fields of l that Raft acts on, using ext in place of
// l.Extensions.
func entryChecksum(l *raft.Log, ext []byte) uint32 {
	var head [25]byte
	binary.BigEndian.PutUint64(head[0:], l.Index)
	binary.BigEndian.PutUint64(head[8:], l.Term)
	binary.BigEndian.PutUint64(head[16:], uint64(len(l.Data)))
	head[24] = byte(l.Type)
	c := crc32.Update(0, durable.Castagnoli, head[:])
	c = crc32.Update(c, durable.Castagnoli, l.Data)
	return crc32.Update(c, durable.Castagnoli, ext)
}

func (s *checksumLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. It does not modify ls, because Raft replicates and caches
// those entries.
func (s *checksumLog) StoreLogs(ls []*raft.Log) error {
	if len(ls) == 0 {
		return nil
	}
	summed := make([]*raft.Log, len(ls))
	for i, l := range ls {
		c := *l
		c.Extensions = withChecksum(entryChecksum(l, l.Extensions), l.Extensions)
		summed[i] = &c
	}
	if err := s.LogStore.StoreLogs(summed); err != nil {
		return err
	}
	last := ls[len(ls)-1]
	s.end.advance(last.Index, last.Term)
	return nil
}

// GetLog implements raft.LogStore. It returns durable.ErrCorrupt for a corrupt entry. OS errors and
// entries from a newer version are not treated as corruption.
func (s *checksumLog) GetLog(i uint64, l *raft.Log) error {
	err := catchPanic(func() error { return s.LogStore.GetLog(i, l) })
	switch {
	case err == nil:
		err = verifyEntry(i, l)
	case errors.Is(err, raft.ErrLogNotFound), errors.Is(err, types.ErrClosed):
		return err
	}
	if errors.Is(err, entry.ErrNewer) || durable.IsSystemError(err) {
		return fmt.Errorf("%s: entry %d: %w", s.dir, i, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %s: entry %d: %w", durable.ErrCorrupt, s.dir, i, err)
	}
	return nil
}

// withChecksum prepends the version and checksum to b.
func withChecksum(sum uint32, b []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{checksumVersion}, sum), b...)
}

// verifyChecksum is the inverse of withChecksum. It verifies the payload of b using sum and returns
// the payload. It returns entry.ErrNewer if a newer version of the program wrote b.
//
// To be distinguishable from corruption, versions above 1 must keep the version and CRC at the same
// offsets and must extend the CRC over the version byte.
func verifyChecksum(b []byte, sum func([]byte) uint32) ([]byte, error) {
	if len(b) < checksumHeaderSize {
		return nil, errors.New("no checksum")
	}
	version, stored, rest := b[0], binary.BigEndian.Uint32(b[1:]), b[checksumHeaderSize:]
	want := sum(rest)
	switch {
	case version == checksumVersion && stored == want:
		return rest, nil
	case version == checksumVersion:
		return nil, durable.ErrChecksum
	case version > checksumVersion && stored == newerChecksum(version, want):
		return nil, fmt.Errorf("%w: checksum has version %d, but this node supports only %d and must be upgraded",
			entry.ErrNewer, version, checksumVersion)
	}
	return nil, errors.New("no checksum")
}

func newerChecksum(version byte, sum uint32) uint32 {
	return crc32.Update(sum, durable.Castagnoli, []byte{version})
}

// verifyEntry verifies that l is entry i and is intact, and strips the checksum.
func verifyEntry(i uint64, l *raft.Log) error {
	if l.Index != i {
		return fmt.Errorf("found entry %d instead", l.Index)
	}
	ext, err := verifyChecksum(l.Extensions, func(ext []byte) uint32 { return entryChecksum(l, ext) })
	if err != nil {
		return err
	}
	l.Extensions = ext
	if len(ext) == 0 {
		l.Extensions = nil
	}
	return nil
}

// DeleteRange implements raft.LogStore. It lowers the end marker before truncating the tail,
// because otherwise a crash in between would look like corruption.
func (s *checksumLog) DeleteRange(lo, hi uint64) error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	if hi >= last {
		var before raft.Log
		if lo == 0 || s.GetLog(lo-1, &before) != nil {
			before = raft.Log{} // No intact entry precedes the range.
		}
		if err := s.end.lower(before.Index, before.Term); err != nil {
			return err
		}
	}
	return s.LogStore.DeleteRange(lo, hi)
}

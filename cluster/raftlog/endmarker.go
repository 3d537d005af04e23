// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	endMarkerFile     = "log-end"
	endMarkerSize     = 8 + 8 + 8 + 4
	endMarkerInterval = time.Second
)

// endMarker records the last durable log entry in a file next to the log. A log store treats a
// corrupt tail as a torn write and silently truncates it, which would lose entries that this node
// has acknowledged. The marker makes that loss detectable. It also records the applied index,
// because the log itself does not say which entries are committed.
//
// The marker is written at most once per second, without fsync, and only after the entry that it
// names is durable. A power failure can therefore leave an older marker, which is less precise but
// still correct. Only lowering the marker requires an fsync.
type endMarker struct {
	file       *os.File
	logger     *slog.Logger
	applied    func() uint64 // Returns the FSM's applied index.
	wasApplied uint64        // Applied index found in the file when it was opened.

	mu          sync.Mutex // Protects the file and the fields below.
	index, term uint64     // Last durable entry.
	dirty       bool       // The file is out of date.
	broken      bool       // The last write failed.
}

// openEndMarker opens or creates the marker file. A torn or corrupt marker is ignored.
func openEndMarker(path string, applied func() uint64, logger *slog.Logger) (*endMarker, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	m := &endMarker{file: f, applied: applied, logger: logger}
	var b [endMarkerSize]byte
	_, err = io.ReadFull(f, b[:])
	switch {
	case errors.Is(err, io.EOF), err == nil && b == [endMarkerSize]byte{}: // Never written back.
	case err != nil && !errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errors.Join(err, f.Close())
	case err != nil || binary.BigEndian.Uint32(b[24:]) != crc32.Checksum(b[:24], durable.Castagnoli):
		logger.Warn("Ignoring corrupt Raft log end marker", "file", path)
	default:
		m.index, m.term, m.wasApplied = binary.BigEndian.Uint64(b[:]), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])
	}
	return m, nil
}

func (m *endMarker) flush() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.dirty {
		return
	}
	err := m.writeLocked()
	if err != nil {
		time.AfterFunc(endMarkerInterval, m.flush)
	}
	if err != nil && !m.broken {
		m.logger.Warn("Failed to write the Raft log end marker; will retry", "err", err)
	}
	m.broken = err != nil
}

func (m *endMarker) writeLocked() error {
	var b [endMarkerSize]byte
	binary.BigEndian.PutUint64(b[:], m.index)
	binary.BigEndian.PutUint64(b[8:], m.term)
	binary.BigEndian.PutUint64(b[16:], max(m.applied(), m.wasApplied))
	binary.BigEndian.PutUint32(b[24:], crc32.Checksum(b[:24], durable.Castagnoli))
	_, err := m.file.WriteAt(b[:], 0)
	m.dirty = err != nil
	return err
}

// get returns the last durable entry, or zeros if none is recorded.
func (m *endMarker) get() (index, term uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index, m.term
}

// advance records a durable entry. The file is written later on another goroutine, because even a
// write to the page cache can block when the disk hangs.
func (m *endMarker) advance(index, term uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.dirty {
		time.AfterFunc(timeutil.Until(endMarkerInterval), m.flush)
	}
	m.index, m.term, m.dirty = index, term, true
}

// lower moves the marker back and syncs the file.
func (m *endMarker) lower(index, term uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index, m.term = index, term
	if err := m.writeLocked(); err != nil {
		return fmt.Errorf("lower Raft log end marker: %w", err)
	}
	return m.file.Sync()
}

// Close flushes the marker and closes the file.
func (m *endMarker) Close() error {
	m.flush()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dirty = false // Do not retry a failed write.
	return m.file.Close()
}

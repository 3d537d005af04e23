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

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	endFile  = "log-end"
	endBytes = 8 + 8 + 8 + 4
	endEvery = time.Second
)

// endMark notes beside the log where it ends. A log store that finds its tail damaged takes it for a write that a crash
// interrupted, and cuts it off without a word; entries which this node has acknowledged would be gone. It also notes which entries the
// state machine had: they are committed, which the log itself does not tell.
//
// The mark is written without a sync and at most once a second, only after the entry that it names is durable: what a
// power failure leaves of it is an older mark, which says less and nothing wrong. Only lowering it is synced.
type endMark struct {
	file       *os.File
	logger     *slog.Logger
	applied    func() uint64 // by the state machine
	wasApplied uint64        // when the file was opened

	mu          sync.Mutex // protects the following, and the file
	index, term uint64     // of the newest durable entry
	dirty       bool       // the file says something older
	broken      bool       // the last write failed
}

// openEnd opens or makes the mark of a log. One that is torn is ignored.
func openEnd(path string, applied func() uint64, logger *slog.Logger) (*endMark, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	m := &endMark{file: f, applied: applied, logger: logger}
	var b [endBytes]byte
	_, err = io.ReadFull(f, b[:])
	switch {
	case errors.Is(err, io.EOF):
	case err != nil && !errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errors.Join(err, f.Close())
	case err != nil || binary.BigEndian.Uint32(b[24:]) != crc32.Checksum(b[:24], durable.Castagnoli):
		logger.Warn("The mark of the log's end cannot be read and is ignored", "file", path)
	default:
		m.index, m.term, m.wasApplied = binary.BigEndian.Uint64(b[:]), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])
	}
	return m, nil
}

func (m *endMark) flush() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.dirty {
		return
	}
	err := m.writeLocked()
	if err != nil {
		time.AfterFunc(endEvery, m.flush)
	}
	if err != nil && !m.broken {
		m.logger.Warn("Cannot note where the Raft log ends, trying again", "err", err)
	}
	m.broken = err != nil
}

func (m *endMark) writeLocked() error {
	var b [endBytes]byte
	binary.BigEndian.PutUint64(b[:], m.index)
	binary.BigEndian.PutUint64(b[8:], m.term)
	binary.BigEndian.PutUint64(b[16:], max(m.applied(), m.wasApplied))
	binary.BigEndian.PutUint32(b[24:], crc32.Checksum(b[:24], durable.Castagnoli))
	_, err := m.file.WriteAt(b[:], 0)
	m.dirty = err != nil
	return err
}

// get returns the newest mark; 0 when there is none.
func (m *endMark) get() (index, term uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index, m.term
}

// advance takes note of a durable entry. The file hears of it later, from another goroutine: even a write into the page cache
// may hang with the disk.
func (m *endMark) advance(index, term uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.dirty {
		time.AfterFunc(endEvery, m.flush)
	}
	m.index, m.term, m.dirty = index, term, true
}

// lower moves the mark back, durably.
func (m *endMark) lower(index, term uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index, m.term = index, term
	if err := m.writeLocked(); err != nil {
		return fmt.Errorf("lower the mark of the log's end: %w", err)
	}
	return m.file.Sync()
}

// Close writes the newest mark.
func (m *endMark) Close() error {
	m.flush()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dirty = false // what could not be written is not tried again
	return m.file.Close()
}

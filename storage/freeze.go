// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"time"

	"github.com/deucaliondb/deucalion/internal/testkit/fault"
)

// MaybeFreeze freezes the active memtable if it is full. It stalls while too many memtables are
// waiting to be flushed, and fails only if the store is closed. Must be called from the apply
// goroutine after each commit.
func (s *Store) MaybeFreeze() error {
	full := s.active.Samples() >= s.opts.FreezeSamples
	limit := maxFrozenTotal
	if full {
		limit = maxFrozen
	}
	s.mu.Lock()
	behind := func() bool { return len(s.frozen) >= limit }
	err := s.stallLocked("Write stall: memtables are filling up faster than they can be flushed", behind)
	waiting := len(s.frozen)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	// Freeze because of deletes only if flushes are keeping up. Many small memtables cost more than
	// one memtable with a few extra deletes.
	if full || len(s.active.deletes) > maxActiveDeletes && waiting < maxFrozen/2 {
		s.Freeze()
	}
	return nil
}

// Freeze makes the active memtable immutable and replaces it with an empty one. It does no I/O. An
// empty memtable stays active. Must be called from the apply goroutine.
func (s *Store) Freeze() {
	if s.active.Empty() {
		return
	}
	s.rotateMemtable(s.newMemtable())
}

// rotateMemtable queues the active memtable for flushing and makes next the active one. Must be
// called from the apply goroutine.
func (s *Store) rotateMemtable(next *memtable) {
	m := s.active
	m.pos = s.pos
	s.mu.Lock()
	defer s.mu.Unlock()
	s.frozen = append(s.frozen, m)
	s.active = next
	s.activeTable.Store(next.Table)
	fault.Point(fault.FreezeSwapped)
	s.metrics.freezes.Inc()
	kick(s.kickFlush)
}

// stallLocked blocks the apply goroutine while behind returns true, or until the store is closed.
// s.mu must be held for writing; it is released while waiting.
func (s *Store) stallLocked(msg string, behind func() bool) error {
	if s.opts.Manual || !behind() {
		return nil
	}
	s.opts.Logger.Warn(msg)
	start := time.Now()
	for behind() && !s.closed {
		s.drained.Wait()
	}
	s.metrics.stallSeconds.Add(time.Since(start).Seconds())
	if s.closed {
		return ErrClosed
	}
	return nil
}

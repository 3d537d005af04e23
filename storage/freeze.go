// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"time"

	"github.com/deucaliondb/deucalion/internal/testkit/fault"
)

// MaybeFreeze freezes the active memtable if it is full. It waits when too many memtables are unflushed, and fails only when
// the store is closed. Applier only, after each commit.
func (s *Store) MaybeFreeze() error {
	full := s.active.Samples() >= s.opts.FreezeSamples
	limit := maxSmall
	if full {
		limit = maxFrozen
	}
	s.mu.Lock()
	behind := func() bool { return len(s.frozen) >= limit }
	err := s.stallLocked("Writes wait: memtables are filled faster than they are flushed", behind)
	waiting := len(s.frozen)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	// Deletes alone are no reason to run ahead of the flusher: small memtables cost more than one with some more of them.
	if full || len(s.active.dels) > maxActiveDeletes && waiting < maxFrozen/2 {
		s.Freeze()
	}
	return nil
}

// Freeze makes the active memtable immutable and starts an empty one, in no time. An empty memtable stays active. Applier only.
func (s *Store) Freeze() {
	if s.active.Empty() {
		return
	}
	s.swap(s.newMemtable())
}

// swap makes next the active memtable, and leaves the one before to the flusher. Applier only.
func (s *Store) swap(next *memtable) {
	m := s.active
	m.pos = s.pos
	s.mu.Lock()
	defer s.mu.Unlock()
	s.frozen = append(s.frozen, m)
	s.active = next
	fault.Point(fault.FreezeSwapped)
	s.m.freezes.Inc()
	kick(s.kickFlush)
}

// stallLocked holds up the applier while a background goroutine is too far behind. It ends with Close.
func (s *Store) stallLocked(why string, behind func() bool) error {
	if s.opts.Manual || !behind() {
		return nil
	}
	s.opts.Logger.Warn(why)
	start := time.Now()
	for behind() && !s.closed {
		s.drained.Wait()
	}
	s.m.stallSeconds.Add(time.Since(start).Seconds())
	if s.closed {
		return ErrClosed
	}
	return nil
}

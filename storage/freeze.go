// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"time"

	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// maxPinnedStall limits a stall for memory that queries pin. The reads of clients are aborted
// meanwhile (see pinned.go), but rules and snapshots are not, and they may themselves be waiting for
// the apply goroutine.
const maxPinnedStall = 2 * time.Second

const (
	// minEndAge keeps a backfill, which passes through many partitions per second, from starting a
	// memtable for each of them.
	minEndAge = time.Minute
	// endDelay lets the scrapes that began in a partition arrive before its memtable ends. One late
	// sample in the next memtable would make the consistency check of that partition freeze it early.
	// The few samples from beyond the partition give a block that is too small to justify a compaction.
	endDelay = 15 * time.Second
)

// MaybeFreeze freezes the active memtable if it is full. It stalls while the memtables that are
// waiting to be flushed are too many or use too much memory, and fails only after Interrupt or
// Close. Must be called from the apply goroutine after each commit.
func (s *Store) MaybeFreeze() error {
	partitionEnded := s.active.advancePartition()
	full := s.measure() || partitionEnded
	if s.freezeRequested.Load() {
		s.freezeRequested.Store(false)
		full = true
	}
	s.mu.Lock()
	err := s.stallLocked("Write stall: memtables are filling up faster than they can be flushed", func() bool {
		return s.mustWaitForFlushLocked(full)
	})
	if err == nil && full {
		err = s.stallForQueriesLocked()
	}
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

// advancePartition updates m.newestPartition, and reports whether the memtable should end with the
// previous one. A quiet node then writes each partition once. A memtable that reached far into the
// next partition would give two blocks, each with an index of all series, which a compaction would
// have to write again.
//
// A large memtable does not end there, because its partitions have several blocks anyway, and
// because all nodes would start a long flush at the same time.
func (m *memtableTier) advancePartition() (ended bool) {
	if m.Samples() == 0 {
		return false
	}
	_, maxt := m.Bounds()
	previous := m.newestPartition
	m.newestPartition = compaction.Window(maxt-endDelay.Milliseconds(), partition)
	if m.newestPartition <= previous {
		return false
	}
	series, _ := m.Counts()
	isSmall := max(m.Samples(), agedSamplesPerSeries*int64(series)) < minFlushSamples
	return isSmall && time.Since(m.created) >= minEndAge
}

// RequestFreeze makes the next MaybeFreeze treat the active memtable as full, and reports whether it
// did. If most of the memory for samples is in other memtables, it only has the reads aborted that
// keep flushed ones. Safe for concurrent use.
func (s *Store) RequestFreeze() bool {
	if s.pressure.bytes.Load() <= s.ledger.total()/2 {
		s.memoryWanted.Store(new(time.Now()))
		return false
	}
	s.freezeRequested.Store(true)
	return true
}

// mustWaitForFlushLocked reports whether no more samples may be added until a flush has finished.
// While a single memtable is being flushed, the next one may fill up unless memory is short.
func (s *storeState) mustWaitForFlushLocked(full bool) bool {
	switch n := len(s.frozen); {
	case n >= maxFrozenTotal, n >= maxFrozen && full, n > 0 && s.indexRoom() < 0:
		return true
	case n > 1, n == 1 && full:
		return s.ledger.total() > s.opts.Memory.Allowance(memory.Samples)
	}
	return false
}

// indexRoom returns the bytes by which the index of the active memtable may still grow during a
// flush. It only runs out near the series limit, where two complete memtables, the working memory
// of the flush and a concurrent snapshot or compaction would not fit together. The index is already
// charged to memory.Series, so counting it again leaves the room for that work.
func (s *storeState) indexRoom() int64 {
	return s.opts.Memory.MaxBurstAllowance(memory.Samples) - s.ledger.total() - s.activeTable.Load().IndexBytes()
}

// pinnedTooMuchLocked reports whether flushed memtables alone use up the allowance.
func (s *storeState) pinnedTooMuchLocked() bool {
	return s.pinnedBytesLocked() > s.opts.Memory.Allowance(memory.Samples)
}

// isHalfFull reports whether the active memtable has reached half of the size at which it is frozen.
func (s *storeState) isHalfFull() bool {
	return s.pressure.bytes.Load() >= s.pressure.freezeBytes.Load()/2
}

// stallForQueriesLocked gives queries and snapshots some time to release flushed memtables.
func (s *Store) stallForQueriesLocked() error {
	expired := false // Guarded by s.mu.
	timer := time.AfterFunc(maxPinnedStall, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		expired = true
		s.drained.Broadcast()
	})
	defer timer.Stop()
	return s.stallLocked("Write stall: long-running queries or snapshots keep flushed memtables in memory", func() bool {
		return !expired && s.pinnedTooMuchLocked()
	})
}

// wakeStalled makes a stalled apply goroutine check its condition again. It takes s.mu, because the
// wake-up would otherwise be lost between that check and the wait.
func (s *storeState) wakeStalled() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drained.Broadcast()
}

// FlushBehind reports whether the apply goroutine is stalled for a flush, or will be soon at the
// current rate. Writers that can retry should then hold back, which leaves the rest of the active
// memtable to those that cannot. Safe for concurrent use.
func (s *storeState) FlushBehind() bool {
	halfFull := s.isHalfFull()
	s.mu.RLock()
	defer s.mu.RUnlock()
	switch n := len(s.frozen); {
	case s.closed:
		return false
	case n > 0 && s.indexRoom() < s.activeTable.Load().IndexBytes()/4:
		return true
	case n > 1, n == 1 && halfFull:
		return n >= maxFrozen || s.ledger.total() > s.opts.Memory.Allowance(memory.Samples)/4*3
	}
	return false
}

// Freeze makes the active memtable immutable and replaces it with an empty one. It does no I/O. An
// empty memtable stays active. Must be called from the apply goroutine.
func (s *Store) Freeze() {
	if s.active.Empty() {
		return
	}
	next := s.newMemtable()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rotateMemtableLocked(next)
}

// rotateMemtableLocked queues the active memtable for flushing and makes next the active one. Must
// be called from the apply goroutine.
func (s *Store) rotateMemtableLocked(next *memtableTier) {
	m := s.active
	m.pos = s.pos
	m.updateCharge(s.liveSeries, true)
	s.pressure.bytes.Store(0)
	s.frozen = append(s.frozen, m)
	s.active = next
	s.activeTable.Store(next.Table)
	failpoint.Point(failpoint.FreezeSwapped)
	s.metrics.freezes.Inc()
	kick(s.kickFlush)
}

// stallLocked blocks the apply goroutine while behind returns true, or until the store is
// interrupted or closed. s.mu must be held for writing; it is released while waiting.
func (s *Store) stallLocked(msg string, behind func() bool) error {
	if s.opts.Manual || !behind() {
		return nil
	}
	if s.stallLog.Allow(msg) {
		s.opts.Logger.Warn(msg)
	}
	start := time.Now()
	for behind() && s.ctx.Err() == nil {
		s.drained.Wait()
	}
	s.metrics.stallSeconds.Add(time.Since(start).Seconds())
	if s.ctx.Err() != nil {
		return ErrClosed
	}
	return nil
}

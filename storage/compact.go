// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/plan"
)

// SetLowDisk sets whether the disk is nearly full. Compactions are paused while it is, because a
// compaction needs space for its output before it frees its inputs.
func (s *Store) SetLowDisk(low bool) {
	s.lowDisk.Store(low)
	kick(s.kickCompact)
}

// SetReserveCheck lets CleanWithSpace rewrite a block although disk space is low, if fits reports
// that a copy of that size leaves enough space for the log.
func (s *Store) SetReserveCheck(fits func(bytes int64) bool) { s.fitsReserve.Store(&fits) }

// LowDisk returns the value last passed to SetLowDisk.
func (s *Store) LowDisk() bool { return s.lowDisk.Load() }

// CompactOne runs the next compaction that package plan selects or, if there is none, purges one
// block of expired samples. It reports whether there was any work. It does nothing while disk space
// is low.
func (s *Store) CompactOne() (bool, error) {
	if s.LowDisk() {
		return false, nil
	}
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	s.mu.RLock()
	var blocks []plan.Block
	now := NoTime
	for _, b := range s.blocks {
		blocks = append(blocks, plan.Block{ID: b.Files.ULID, MinTime: b.MinTime(), MaxTime: b.MaxTime(), Bytes: b.Size()})
		now = max(now, b.MaxTime())
	}
	s.mu.RUnlock()
	cutoff, e := s.cutoff.Load(), s.Expiry()
	chosen := plan.NextExpiring(blocks, now, plan.MaxSpan(s.opts.MaxBlockSpan, now, cutoff), cutoff, append(e.cutoffs(), e.Removable().cutoffs()...))
	if len(chosen) == 0 {
		return s.purgeOne()
	}
	start := time.Now()
	if err := s.reportWriteError(s.compact(chosen)); err != nil {
		return true, err
	}
	s.metrics.compactions.Inc()
	s.metrics.compactionSeconds.Observe(time.Since(start).Seconds())
	return true, nil
}

// compact replaces the source blocks with one block that omits their deleted and expired samples,
// or with no block if no samples remain. With splitAt, it splits a single source at those
// times. s.compactMu must be held.
//
// Deletes that arrive during the compaction are collected in s.compactionDeletes and applied to the
// output block.
func (s *Store) compact(sources []ulid.ULID, splitAt ...int64) error {
	s.mu.Lock()
	var old []blockView
	for _, b := range s.blocks {
		if slices.Contains(sources, b.Files.ULID) {
			old = append(old, b.viewLocked())
		}
	}
	if s.closed || len(old) != len(sources) { // Retention or a Reset has dropped a source.
		s.mu.Unlock()
		return nil
	}
	for _, h := range old {
		h.b.Pin()
		defer h.b.Unpin()
	}
	s.compactionDeletes = &[]Deletion{}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.compactionDeletes = nil
	}()
	resets, expired := s.resets, s.Expiry().Removable().Deletes()
	s.mu.Unlock()

	output, err := s.writeCompacted(old, expired, splitAt)
	if err != nil {
		return s.reportCorruption(s.reportReadError(err))
	}
	fault.Point(fault.CompactionBeforeInstall)
	s.installCompacted(old, output, resets)
	return nil
}

// writeCompacted writes the output blocks of a compaction. There are none if no samples remain.
func (s *Store) writeCompacted(old []blockView, expired []Deletion, splitAt []int64) ([]*blocks.Block, error) {
	var from []blocks.Source
	for _, h := range old {
		x, err := h.source(s.ctx, expired...)
		if err != nil {
			return nil, err
		}
		from = append(from, x)
	}
	if len(splitAt) > 0 {
		return s.folder.MakeSplit(s.ctx, from[0], splitAt)
	}
	b, err := s.folder.MakeCompacted(s.ctx, from...)
	if b == nil {
		return nil, err
	}
	return []*blocks.Block{b}, nil
}

// installCompacted replaces the source blocks with the output blocks.
func (s *Store) installCompacted(sources []blockView, output []*blocks.Block, resets int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var installed []*block // Sources that are still installed.
	// Whether all other sources were dropped by retention. If so, the output is still correct,
	// because queries hide samples below the cutoff.
	expired := true
	for _, h := range sources {
		if slices.Contains(s.blocks, h.b) {
			installed = append(installed, h.b)
		} else {
			expired = expired && h.b.MaxTime() <= s.cutoff.Load()
		}
	}
	var fresh []*block
	for _, b := range output {
		dels := *s.compactionDeletes
		if plant.LoseDeleteAtCompaction {
			dels = nil
		}
		fresh = append(fresh, newBlock(b, dels))
	}
	if s.closed || s.resets != resets || !expired { // The store was closed or reset.
		unpin(fresh...)
		return
	}
	s.replaceLocked(installed, fresh)
	s.dropExpiredLocked()
	kick(s.kickResolve)
}

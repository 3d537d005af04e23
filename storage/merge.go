// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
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

// LowDisk returns the value last passed to SetLowDisk.
func (s *Store) LowDisk() bool { return s.lowDisk.Load() }

// MergeOne runs the next compaction that package plan selects, and reports whether there was one.
// It does nothing while disk space is low.
func (s *Store) MergeOne() (bool, error) {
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
	chosen := plan.Next(blocks, now, plan.MaxSpan(s.opts.MaxBlockSpan, now, s.cutoff.Load()))
	if len(chosen) == 0 {
		return false, nil
	}
	start := time.Now()
	if err := s.reportWriteError(s.compact(chosen)); err != nil {
		return true, err
	}
	s.metrics.compactions.Inc()
	s.metrics.compactionSeconds.Observe(time.Since(start).Seconds())
	return true, nil
}

// compact replaces the source blocks with one block that omits their deleted samples, or with no
// block if no samples remain. s.compactMu must be held.
//
// Deletes that arrive during the compaction are collected in s.compactionDeletes and applied to the
// output block.
func (s *Store) compact(sources []ulid.ULID) error {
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
	resets := s.resets
	s.mu.Unlock()

	made, err := s.writeCompacted(old)
	if err != nil {
		return s.reportCorruption(s.reportReadError(err))
	}
	fault.Point(fault.MergeBeforeInstall)
	s.installCompacted(old, made, resets)
	return nil
}

// writeCompacted writes the output block of a compaction. It returns nil if no samples remain.
func (s *Store) writeCompacted(old []blockView) (*blocks.Block, error) {
	var from []blocks.Source
	for _, h := range old {
		x, err := h.source(s.ctx)
		if err != nil {
			return nil, err
		}
		from = append(from, x)
	}
	return s.folder.MakeOf(s.ctx, from...)
}

// installCompacted replaces the source blocks with the output block, which may be nil.
func (s *Store) installCompacted(sources []blockView, made *blocks.Block, resets int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var left []*block // Sources that are still installed.
	// Whether all other sources were dropped by retention. If so, the output is still correct,
	// because queries hide samples below the cutoff.
	expired := true
	for _, h := range sources {
		if slices.Contains(s.blocks, h.b) {
			left = append(left, h.b)
		} else {
			expired = expired && h.b.MaxTime() <= s.cutoff.Load()
		}
	}
	var fresh []*block
	if made != nil {
		dels := *s.compactionDeletes
		if plant.LoseDeleteAtMerge {
			dels = nil
		}
		fresh = []*block{newBlock(made, dels)}
	}
	if s.closed || s.resets != resets || !expired { // The store was closed or reset.
		unpin(fresh...)
		return
	}
	s.replaceLocked(left, fresh)
	s.dropExpiredLocked()
	kick(s.kickResolve)
}

// Clean runs a tombstone cleanup. It rewrites every block that contains deleted samples, after
// waiting for frozen memtables with deletes to be flushed, and returns when all of them are
// replaced. Call Freeze first, or a later flush of the active memtable may write deleted samples to
// disk.
//
// Clean does not wait for deletes that arrive after it starts. If the store is Reset during the
// call, Clean starts over on the new content. It may be called at any time from any goroutine
// except the apply goroutine.
func (s *Store) Clean(ctx context.Context) error {
	for {
		before := s.resetCount()
		if err := s.cleanOnce(ctx); err != nil || s.resetCount() == before {
			return err
		}
	}
}

func (s *Store) cleanOnce(ctx context.Context) error {
	if err := s.awaitDeletesFlushed(ctx); err != nil {
		return err
	}
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	dirty, err := s.blocksWithTombstones()
	if err != nil {
		return err
	}
	for _, id := range dirty {
		if err := errors.Join(ctx.Err(), s.ctx.Err()); err != nil {
			return err
		}
		if err := s.reportWriteError(s.compact([]ulid.ULID{id})); err != nil {
			return err
		}
		s.metrics.cleanedBlocks.Inc()
	}
	return nil
}

// blocksWithTombstones returns the blocks that contain deleted samples or duplicates from an
// import.
func (s *Store) blocksWithTombstones() (out []ulid.ULID, err error) {
	for _, b := range s.pinBlocks() {
		if err == nil {
			err = errors.Join(s.deduplicate(b), s.resolveDeletes(b, nil))
		}
		s.mu.RLock()
		if b.tombs.N > 0 {
			out = append(out, b.Files.ULID)
		}
		s.mu.RUnlock()
		b.Unpin()
	}
	return out, err
}

// awaitDeletesFlushed waits until all frozen memtables that currently have deletes are flushed.
func (s *Store) awaitDeletesFlushed(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.drained.Broadcast()
	})()
	s.mu.Lock()
	defer s.mu.Unlock()
	var last *memtable // Memtables are flushed in order, so wait for the newest one.
	for _, m := range s.frozen {
		if len(m.deletes) > 0 {
			last = m
		}
	}
	for slices.Contains(s.frozen, last) && !s.closed && ctx.Err() == nil {
		s.drained.Wait()
	}
	if s.closed {
		return ErrClosed
	}
	return ctx.Err()
}

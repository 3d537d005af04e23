// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/plan"
)

// merger rewrites blocks: many into one, and one without what is deleted of it.
type merger struct {
	settler
	lowDisk atomic.Bool
	// compactMu makes merge and clean take turns: both replace blocks.
	compactMu sync.Mutex
}

// SetLowDisk tells whether the disk is nearly full. While it is, no blocks are
// merged: a merge needs room for its result before it frees that of its sources.
func (s *merger) SetLowDisk(low bool) {
	s.lowDisk.Store(low)
	kick(s.kickMerge)
}

// LowDisk is what SetLowDisk was told last.
func (s *merger) LowDisk() bool { return s.lowDisk.Load() }

// MergeOne merges the blocks that the plan names, unless the disk is low; it reports whether there were any.
func (s *merger) MergeOne() (bool, error) {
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
	if err := s.noteWriteError(s.rewrite(chosen)); err != nil {
		return true, err
	}
	s.m.merges.Inc()
	s.m.mergeSeconds.Observe(time.Since(start).Seconds())
	return true, nil
}

// rewrite replaces the blocks by one that holds their samples without the
// deleted ones, or by none if nothing is left. compactMu is held.
//
// What is deleted from its begin on is in layout.mergeDels, and hides samples of the result.
func (s *merger) rewrite(sources []ulid.ULID) error {
	s.mu.Lock()
	var old []held
	for _, b := range s.blocks {
		if slices.Contains(sources, b.Files.ULID) {
			old = append(old, b.heldLocked())
		}
	}
	if s.closed || len(old) != len(sources) { // dropped by retention or a reset meanwhile
		s.mu.Unlock()
		return nil
	}
	for _, h := range old {
		h.b.Pin()
		defer h.b.Unpin()
	}
	s.mergeDels = &[]Deletion{}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mergeDels = nil
	}()
	resets := s.resets
	s.mu.Unlock()

	made, err := s.merge(old)
	if err != nil {
		return s.noteDamage(s.noteReadError(err))
	}
	fault.Point(fault.MergeBeforeInstall)
	s.installMerged(old, made, resets)
	return nil
}

// merge makes one block of several; it is nil if nothing is left of them.
func (s *merger) merge(old []held) (*blocks.Block, error) {
	var from []blocks.Source
	for _, h := range old {
		x, err := h.source(s.ctx)
		if err != nil {
			return nil, err
		}
		from = append(from, x)
	}
	return s.files.MakeOf(s.ctx, from...)
}

// installMerged swaps the sources for the block made of them, which may be nil.
func (s *merger) installMerged(sources []held, made *blocks.Block, resets int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var left []*block // of the sources
	expired := true   // those that are not: queries hide what is below the cutoff, so the result is still right
	for _, h := range sources {
		if slices.Contains(s.blocks, h.b) {
			left = append(left, h.b)
		} else {
			expired = expired && h.b.MaxTime() <= s.cutoff.Load()
		}
	}
	var fresh []*block
	if made != nil {
		dels := *s.mergeDels
		if plant.LoseDeleteAtMerge {
			dels = nil
		}
		fresh = []*block{newBlock(made, dels)}
	}
	if s.closed || s.resets != resets || !expired { // the store was closed or reset
		unpin(fresh...)
		return
	}
	s.replaceLocked(left, fresh)
	s.dropExpiredLocked()
	kick(s.kickSettle)
}

// Clean rewrites every block that holds deleted samples, and every frozen
// memtable that does, and returns when they are gone from the disk. Freeze first, or the active memtable brings some there
// later. Deletes that come later are not waited for. After a Reset meanwhile it begins again,
// with what is there then. It may run at any time, on any goroutine but the
// applier's.
func (s *merger) Clean(ctx context.Context) error {
	for {
		before := s.resetCount()
		if err := s.cleanOnce(ctx); err != nil || s.resetCount() == before {
			return err
		}
	}
}

func (s *merger) cleanOnce(ctx context.Context) error {
	if err := s.awaitDeletesFlushed(ctx); err != nil {
		return err
	}
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	dirty, err := s.dirty()
	if err != nil {
		return err
	}
	for _, id := range dirty {
		if err := errors.Join(ctx.Err(), s.ctx.Err()); err != nil {
			return err
		}
		if err := s.noteWriteError(s.rewrite([]ulid.ULID{id})); err != nil {
			return err
		}
		s.m.cleans.Inc()
	}
	return nil
}

// dirty lists the blocks that hold deleted samples, those of imports that had no effect included.
func (s *merger) dirty() (out []ulid.ULID, err error) {
	for _, b := range s.pinned() {
		if err == nil {
			err = errors.Join(s.compare(b), s.settle(b, nil))
		}
		s.mu.RLock()
		if b.dead.N > 0 {
			out = append(out, b.Files.ULID)
		}
		s.mu.RUnlock()
		b.Unpin()
	}
	return out, err
}

// awaitDeletesFlushed waits until the memtables that hold deleted samples now
// have become blocks.
func (s *merger) awaitDeletesFlushed(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.drained.Broadcast()
	})()
	s.mu.Lock()
	defer s.mu.Unlock()
	var last *memtable // the oldest is flushed first
	for _, m := range s.frozen {
		if len(m.dels) > 0 {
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

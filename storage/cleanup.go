// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// Clean runs a tombstone cleanup. It rewrites every block that contains deleted samples, after
// waiting for frozen memtables with deletes to be flushed, and returns when all of them are
// replaced. Call Freeze first, or a later flush of the active memtable may write deleted samples to
// disk. A block whose copy does not fit on the disk is retried until it does.
//
// Clean does not wait for deletes that arrive after it starts. If the store is Reset during the
// call, Clean starts over on the new content. It may be called at any time from any goroutine
// except the apply goroutine.
func (s *Store) Clean(ctx context.Context) error {
	for {
		before := s.resetCount()
		if err := s.cleanOnce(ctx); err != nil {
			return err
		}
		wasReset := s.resetCount() != before
		if !wasReset {
			return nil
		}
	}
}

func (s *Store) cleanOnce(ctx context.Context) error {
	if err := s.awaitDeletesFlushed(ctx); err != nil {
		return err
	}
	end := s.Follow(ctx)
	dirty, err := s.blocksWithTombstones()
	end()
	for err == nil {
		dirty, err = s.cleanBlocks(ctx, dirty)
		if err != nil || len(dirty) == 0 {
			break
		}
		select {
		case <-time.After(diskbudget.RetryInterval):
		case <-ctx.Done():
		case <-s.ctx.Done():
		}
	}
	return err
}

// cleanBlocks rewrites blocks, and returns those that do not fit on the disk. A block that fails
// does not keep the others from being cleaned.
func (s *Store) cleanBlocks(ctx context.Context, dirty []*block) (postponed []*block, failed error) {
	var total int64
	for _, b := range dirty {
		total += b.Size()
	}
	step := progress.Begin(ctx, "Rewriting blocks", total, progress.Bytes)
	defer step.End()
	for _, b := range dirty {
		if err := errors.Join(ctx.Err(), s.ctx.Err()); err != nil {
			return nil, err
		}
		done, err := s.cleanBlock(ctx, b)
		switch {
		case errors.Is(err, durable.ErrWrite):
			return nil, err
		case err != nil:
			failed = err
		case !done:
			postponed = append(postponed, b)
		default:
			step.Add(b.Size())
		}
	}
	return postponed, failed
}

// cleanBlock rewrites b if it is still installed and fits on the disk, and reports whether it is
// gone. Compactions can run between two calls.
func (s *Store) cleanBlock(ctx context.Context, b *block) (done bool, err error) {
	defer s.Follow(ctx)()
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	if !s.pinIfInstalled(b) {
		return true, s.ctx.Err() // Close also uninstalls the blocks.
	}
	err = s.measureBlock(b)
	b.Unpin()
	if err != nil {
		return false, err
	}
	reserve := s.disk.ReserveToFree
	if s.findOriginals().link(b) { // The rewrite frees nothing, so it must not make the disk low.
		reserve = s.disk.Reserve
	}
	r := s.reserveCleanup(b, reserve)
	if r == nil {
		return false, nil
	}
	defer kick(s.kickCompact) // The smaller block may be worth compacting.
	return true, s.runRewrite(ctx, r)
}

func (s *Store) pinIfInstalled(b *block) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	installed := slices.Contains(s.blocks, b)
	if installed {
		b.Pin()
	}
	return installed
}

// blocksWithTombstones returns the blocks that contain deleted samples or duplicates from an
// import, without pinning them. It waits for the running compaction, so any rewrite that replaces
// one of the blocks starts later and removes these samples.
func (s *Store) blocksWithTombstones() (out []*block, err error) {
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	for _, b := range s.pinBlocks() {
		if err == nil {
			err = errors.Join(s.deduplicate(b), s.resolveDeletes(b, nil))
		}
		if s.viewOf(b).tombs.N > 0 {
			out = append(out, b)
		}
		b.Unpin()
	}
	return out, err
}

// awaitDeletesFlushed waits until all frozen memtables that currently have deletes are flushed.
func (s *Store) awaitDeletesFlushed(ctx context.Context) error {
	defer s.Follow(ctx)()
	defer context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.drained.Broadcast()
	})()
	s.mu.Lock()
	defer s.mu.Unlock()
	var last *memtableTier // Memtables are flushed in order, so wait for the newest one.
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

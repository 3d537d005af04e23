// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/storage/plan"
)

// Clean runs a tombstone cleanup. It rewrites every block that contains deleted samples, after
// waiting for frozen memtables with deletes to be flushed, and returns when all of them are
// replaced. Call Freeze first, or a later flush of the active memtable may write deleted samples to
// disk.
//
// Clean does not wait for deletes that arrive after it starts. If the store is Reset during the
// call, Clean starts over on the new content. It may be called at any time from any goroutine
// except the apply goroutine.
func (s *Store) Clean(ctx context.Context) error {
	return s.clean(ctx, func(int64) bool { return false })
}

// lowDiskPoll is how often a paused cleanup checks for disk space.
const lowDiskPoll = 10 * time.Second

var errPaused = errors.New("the cleanup is paused")

// CleanWithSpace is like Clean, but pauses while the disk has no space for a rewrite. It is meant
// for cleanups that no operator has asked for.
func (s *Store) CleanWithSpace(ctx context.Context) error {
	for {
		if err := s.clean(ctx, s.lacksSpace); !errors.Is(err, errPaused) {
			return err
		}
		select {
		case <-time.After(lowDiskPoll):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (s *Store) lacksSpace(bytes int64) bool {
	fits := s.fitsReserve.Load()
	return s.LowDisk() && (fits == nil || !(*fits)(bytes))
}

// clean implements Clean. It returns errPaused if paused returns true before a rewrite.
func (s *Store) clean(ctx context.Context, paused func(bytes int64) bool) error {
	for {
		before := s.resetCount()
		if err := s.cleanOnce(ctx, paused); err != nil || s.resetCount() == before {
			return err
		}
	}
}

func (s *Store) cleanOnce(ctx context.Context, paused func(bytes int64) bool) error {
	if err := s.awaitDeletesFlushed(ctx); err != nil {
		return err
	}
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	dirty, err := s.blocksWithTombstones()
	if err != nil {
		return err
	}
	for _, b := range dirty {
		if err := errors.Join(ctx.Err(), s.ctx.Err()); err != nil {
			return err
		}
		if paused(b.Bytes) {
			return errPaused
		}
		if err := s.reportWriteError(s.compact([]ulid.ULID{b.ID})); err != nil {
			return err
		}
		s.metrics.cleanedBlocks.Inc()
	}
	return nil
}

// blocksWithTombstones returns the blocks that contain deleted samples or duplicates from an
// import.
func (s *Store) blocksWithTombstones() (out []plan.Block, err error) {
	for _, b := range s.pinBlocks() {
		if err == nil {
			err = errors.Join(s.deduplicate(b), s.resolveDeletes(b, nil))
		}
		s.mu.RLock()
		if b.tombs.N > 0 {
			out = append(out, plan.Block{ID: b.Files.ULID, Bytes: b.Size()})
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

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// This file chooses the next rewrite of blocks and reserves its output. compact.go runs it.

// maxRewriteBackoff is short enough to keep an alert on failed compactions firing.
const maxRewriteBackoff = 10 * time.Minute

// rewrite replaces blocks with a copy of their live samples.
type rewrite struct {
	sources  []*block
	splitAt  []int64
	reserved *diskbudget.Reservation
	done     prometheus.Counter
}

// CompactOne runs one rewrite that fits on the disk: a compaction or, if there is none, the removal
// of deleted or expired samples from a block. It reports whether there was any work.
func (s *Store) CompactOne() (bool, error) {
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	r, err := s.nextRewrite()
	if r == nil {
		return err != nil, err
	}
	return true, s.runRewrite(s.ctx, r)
}

// nextRewrite returns the next rewrite, or nil. It passes over those that do not fit or that keep
// failing, so that they do not hold up the others.
func (s *Store) nextRewrite() (*rewrite, error) {
	all := s.pinBlocks()
	defer unpin(all...)
	var ready []*block
	for _, b := range all {
		if time.Now().Before(b.retryAt) {
			s.retryLater()
			continue
		}
		if err := s.measureBlock(b); err != nil {
			backOff(b)
			return nil, err
		}
		ready = append(ready, b)
	}
	migrated := s.findOriginals()
	freeable := slices.DeleteFunc(slices.Clone(ready), migrated.link)
	if len(freeable) < len(ready) {
		s.retryLater()
	}
	r := s.nextCompaction(freeable)
	if r != nil {
		return r, nil
	}
	r = s.nextCleanup(ready, migrated)
	if r != nil {
		return r, nil
	}
	return s.nextPurge(freeable)
}

// nextCompaction returns the compaction that package compaction selects or, if that does not fit on the
// disk, a smaller one.
func (s *Store) nextCompaction(from []*block) *rewrite {
	sources, size := s.planCompaction(from, s.maxBlockBytes())
	for len(sources) > 0 {
		needed := spaceToWrite(size)
		reserved, err := s.disk.Reserve(diskbudget.Compaction, needed)
		if err == nil {
			return &rewrite{sources: sources, reserved: reserved, done: s.metrics.compactions}
		}
		s.retryLater()
		shareThatFits := min(1, float64(s.disk.Available())/float64(needed))
		sources, size = s.planCompaction(from, int64(shareThatFits*float64(size.LiveBytes()))-1)
	}
	return nil
}

func (s *Store) planCompaction(from []*block, maxBytes int64) (sources []*block, total compaction.Size) {
	described := make([]compaction.Block, len(from))
	for i, b := range from {
		described[i] = compaction.Block{
			ID: b.Files.ULID, MinTime: b.MinTime(), MaxTime: b.MaxTime(),
			Bytes: b.size.Bytes, DeadBytes: b.size.DeadBytes, IndexBytes: b.size.IndexBytes, TableBytes: b.size.TableBytes,
		}
	}
	now, e := s.blocksMaxTime(), s.Expiry()
	cutoffs := append(e.cutoffs(), e.Removable().cutoffs()...)
	chosen := compaction.NextWithin(described, now, s.maxBlockSpan(now), maxBytes, s.cutoff.Load(), cutoffs)
	for _, b := range from {
		if slices.Contains(chosen, b.Files.ULID) {
			sources, total = append(sources, b), total.Add(b.size.Size)
		}
	}
	return sources, total
}

// nextCleanup returns the rewrite of a block whose tombstones waste too much disk space or memory.
// Samples that the undo window protects have no tombstones, so they neither count nor are removed.
func (s *Store) nextCleanup(from []*block, migrated originals) *rewrite {
	described := make([]compaction.Tombstoned, len(from))
	for i, b := range from {
		described[i] = compaction.Tombstoned{Size: b.size.Size, Series: b.Meta().Stats.NumSeries, Tombstones: b.size.tombs.N}
		if b.size.DeadBytes > 0 && migrated.link(b) {
			described[i].DeadBytes = 0 // A rewrite would free only memory.
		}
	}
	for _, i := range compaction.Cleanups(described) {
		reserve := s.disk.ReserveToCleanUp
		if !described[i].WorthRewriting(0) { // It frees memory, but would only prolong a disk shortage.
			reserve = s.disk.Reserve
		}
		r := s.reserveCleanup(from[i], reserve)
		if r != nil {
			return r
		}
		s.retryLater()
	}
	return nil
}

// reserveCleanup returns the rewrite of a measured block, or nil if it does not fit on the disk.
func (s *Store) reserveCleanup(b *block, reserve func(diskbudget.Kind, int64) (*diskbudget.Reservation, error)) *rewrite {
	reserved, err := reserve(diskbudget.Cleanup, spaceToWrite(b.size.Size))
	if err != nil { // The budget has reported the shortage.
		return nil
	}
	return &rewrite{sources: []*block{b}, reserved: reserved, done: s.metrics.cleanedBlocks}
}

// runRewrite runs r and frees the space of its sources, which the caller must not have pinned.
// s.compactMu must be held.
func (s *Store) runRewrite(ctx context.Context, r *rewrite) error {
	start := time.Now()
	err := s.compact(r.sources, r.splitAt...)
	r.reserved.Release()
	if err != nil {
		backOff(r.sources...)
		return s.reportWriteError(err)
	}
	r.done.Inc()
	if len(r.sources) > 1 {
		s.metrics.compactionSeconds.Observe(time.Since(start).Seconds())
	}
	s.disk.ReleasePinned(ctx)
	return nil
}

// backOff records a failure to rewrite blocks. From the second failure on, they are left alone for
// longer than the worker pauses, so that it turns to other blocks.
func backOff(failed ...*block) {
	for _, b := range failed {
		b.retryAt = time.Now().Add(b.backoff)
		b.backoff = min(max(2*b.backoff, 10*retryMin), maxRewriteBackoff)
	}
}

// retryLater wakes the compaction worker after a while. s.compactMu must be held.
func (s *Store) retryLater() {
	if s.retryTimer == nil {
		s.retryTimer = time.AfterFunc(diskbudget.RetryInterval, func() { kick(s.kickCompact) })
		return
	}
	s.retryTimer.Reset(diskbudget.RetryInterval)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/storage/memtable"
)

// storeState is the part of a Store that is shared with snapshots, metrics and the background
// goroutines. Its methods are safe for concurrent use.
type storeState struct {
	opts    Options
	folder  *blocks.Folder
	metrics *metrics
	disk    *diskbudget.Budget

	ctx    context.Context   // Canceled by Interrupt and Close.
	work   *progress.Tracker // Tracks ctx, and thus flushes, rewrites and other background work.
	cancel context.CancelFunc
	wg     sync.WaitGroup // Tracks all background goroutines.

	cutoff        atomic.Int64  // See Cutoff. Written with mu held.
	gen           atomic.Uint64 // Last memtable generation or import rank that was assigned.
	floatEncoding atomic.Uint32 // See SetFloatEncoding.

	expiry atomic.Pointer[Expiry] // See Expiry. Written with mu held.

	retentionTime atomic.Pointer[func() time.Duration] // Nil until SetRetentionTime is called.

	freezeRequested atomic.Bool // See RequestFreeze.
	// memoryWanted is when a write last lacked memory that a freeze would not free, or nil.
	memoryWanted atomic.Pointer[time.Time]
	erasures     atomic.Uint64 // Number of finished calls of Erase.

	// activeTable is the table of the active memtable, for readers that must not take mu.
	activeTable atomic.Pointer[memtable.Table]

	changes Journal // See Changes.

	suspects     suspects
	kickSuspects chan struct{}

	ledger   ledger
	pressure pressure

	// These channels wake the background goroutines. See kick.
	kickFlush, kickCompact, kickResolve, kickDedup, kickScrub chan struct{}

	// mu guards the fields below. It must never be held during disk I/O, because queries and the
	// apply goroutine wait for it.
	mu     sync.RWMutex
	active *memtableTier
	frozen []*memtableTier // Oldest first.
	blocks []*block        // Sorted by min time.
	resets int             // Number of calls to Reset.
	// compactionDeletes collects the deletes that arrive during the running compaction. It is nil
	// if no compaction is running.
	compactionDeletes *[]Deletion
	preloaded         map[ulid.ULID]preloadedBlock // Blocks opened for upcoming imports.
	// drained is signaled when a frozen memtable is removed, a memtable is released or deletes are
	// resolved. Its locker is mu.
	drained sync.Cond
	closed  bool
}

// kick wakes a background goroutine. It does not block, because one pending wake-up is enough.
func kick(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// await runs work in a background goroutine, and waits until it has finished or ctx is done. It is
// for work that may have to wait for other background goroutines, which only Interrupt and Close
// can cancel. await calls release when work has ended, or if the store is closed and work cannot
// start. After an error, work may still be running.
func (s *storeState) await(ctx context.Context, work func() error, release func()) error {
	done := make(chan error, 1)
	s.mu.RLock()
	closed := s.closed
	if !closed {
		s.wg.Go(func() {
			err := work()
			release()
			done <- err
		})
	}
	s.mu.RUnlock()
	if closed {
		release()
		return ErrClosed
	}
	defer s.Follow(ctx)()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Follow counts the store's background work as progress of ctx until end is called, for a caller
// that waits for such work. It is only for use within this module.
func (s *storeState) Follow(ctx context.Context) (end func()) { return progress.Follow(ctx, s.work) }

// pinBlocks pins and returns all installed blocks. The caller must unpin them.
func (s *storeState) pinBlocks() []*block {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, b := range s.blocks {
		b.Pin()
	}
	return slices.Clone(s.blocks)
}

// replaceLocked uninstalls the blocks in old and installs those in fresh. An old block is deleted
// from disk once it has no more pins and readers.
func (s *storeState) replaceLocked(old, fresh []*block) {
	kept := slices.DeleteFunc(slices.Clone(s.blocks), func(b *block) bool { return slices.Contains(old, b) })
	s.blocks = append(kept, fresh...)
	slices.SortFunc(s.blocks, func(a, b *block) int {
		return cmp.Or(cmp.Compare(a.MinTime(), b.MinTime()), a.Files.ULID.Compare(b.Files.ULID))
	})
	for _, b := range old {
		if b.cancelScrubs != nil {
			b.cancelScrubs()
		}
	}
	unpin(old...)
}

func unpin(bs ...*block) {
	for _, b := range bs {
		b.Unpin()
	}
}

// dropExpiredLocked uninstalls the blocks that are entirely below the cutoff.
func (s *storeState) dropExpiredLocked() {
	cutoff := s.cutoff.Load()
	var expired []*block
	for _, b := range s.blocks {
		if b.beyondRetention(cutoff) {
			expired = append(expired, b)
		}
	}
	s.replaceLocked(expired, nil)
}

// Changes returns the journal of the time ranges whose query results have changed.
func (s *storeState) Changes() *Journal { return &s.changes }

func (s *storeState) resetCount() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.resets
}

// Cutoff returns the retention cutoff in milliseconds. Samples older than the cutoff are expired.
func (s *storeState) Cutoff() int64 { return s.cutoff.Load() }

func (s *storeState) blocksSizeLocked() (n int64) {
	for _, b := range s.blocks {
		n += b.Size()
	}
	return n
}

// BlocksSize returns the total size of the installed blocks in bytes.
func (s *storeState) BlocksSize() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.blocksSizeLocked()
}

// BlockMetas returns the metadata of the installed blocks, sorted by min time.
func (s *storeState) BlockMetas() []tsdb.BlockMeta {
	s.mu.RLock()
	defer s.mu.RUnlock()
	ms := make([]tsdb.BlockMeta, len(s.blocks))
	for i, b := range s.blocks {
		ms[i] = b.Meta()
		ms[i].Stats.NumTombstones = b.numTombstones()
	}
	return ms
}

// CutoffForSize returns the lowest cutoff that reduces the total size of the installed and the added
// blocks to at most limit bytes. ok is false if the blocks are already within the limit.
func (s *storeState) CutoffForSize(limit int64, added ...BlockSize) (cutoff int64, ok bool) {
	all := slices.Clone(added)
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, b := range s.blocks {
		all = append(all, BlockSize{MaxTime: b.MaxTime(), Bytes: b.Size()})
	}
	return CutoffToFit(all, limit)
}

// BlockSize is what the size limit needs to know of a block.
type BlockSize struct{ MaxTime, Bytes int64 }

// CutoffToFit is like CutoffForSize, for the given blocks alone. It sorts them.
func CutoffToFit(all []BlockSize, limit int64) (cutoff int64, ok bool) {
	slices.SortFunc(all, func(a, b BlockSize) int { return cmp.Compare(b.MaxTime, a.MaxTime) })
	var size int64
	for _, b := range all {
		size += b.Bytes
		if size > limit {
			return b.MaxTime, true
		}
	}
	return 0, false
}

// Interrupt cancels running flushes, compactions and tombstone cleanups, which return an error, and
// prevents new ones from starting. Writes that stall for them return ErrClosed. Reads keep working.
// The caller must still call Close.
func (s *storeState) Interrupt() {
	s.cancel()
	s.wakeStalled()
}

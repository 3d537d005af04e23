// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// block is an installed block together with its deletes. The deletes are kept in memory and reach
// the disk only through a snapshot or a compaction. That is safe because log replay restores them
// after a restart.
type block struct {
	*blocks.Block
	deleteState            // Guarded by storeState.mu.
	resolveMu   sync.Mutex // Held while new tombstones are computed.
	// cancelScrubs cancels uninstalled, which ends the scrubs of this block. Both are nil until the
	// first scrub. Guarded by storeState.mu.
	uninstalled  context.Context
	cancelScrubs context.CancelFunc
	// purged identifies rules of the retention policy that apply to no series of the block. See
	// Expiry.Due.
	purged atomic.Uint64
	// occupied caches the partitions in which a sparse block has samples.
	occupied atomic.Pointer[[]int64]

	// Store.compactMu guards the fields below.
	size      measurement // See measureBlock.
	purgeSize measurement // Like size, but expired samples count as dead too.
	backoff   time.Duration
	retryAt   time.Time // After failed rewrites, the block is left alone until then.
}

// deleteState describes which samples of a block are hidden at one point in time.
type deleteState struct {
	tombs *blocks.Tombstones
	// Deletes have not been resolved into tombstones yet. The slice is append-only, so readers can
	// keep using their copy.
	deletes []Deletion
	dedup   *importDedup // dedup is set for an imported block that has not been deduplicated yet.
}

// blockView is a block with its deleteState at one point in time.
type blockView struct {
	b *block
	deleteState
}

func (b *block) viewLocked() blockView { return blockView{b, b.deleteState} }

// beyondRetention reports whether all samples of b are below the cutoff. MaxTime is exclusive.
func (b *block) beyondRetention(cutoff int64) bool { return b.MaxTime() <= cutoff }

// newBlock wraps b and takes over the caller's pin on it.
func newBlock(b *blocks.Block, dels []Deletion) *block {
	return &block{Block: b, deleteState: deleteState{
		tombs:   blocks.NewTombstones(),
		deletes: overlappingDeletes(dels, b.MinTime(), b.MaxTime()-1),
	}}
}

// loadBlock hard-links the block f from dir into the store's directory, opens it and reads its
// tombstones.
func (s *storeState) loadBlock(dir string, f blocks.Files) (*block, error) {
	tombs, err := blocks.ReadTombstones(f.Dir(dir))
	if err != nil {
		return nil, err
	}
	b, err := s.folder.Link(dir, f)
	if err != nil {
		return nil, err
	}
	out := newBlock(b, nil)
	out.tombs = tombs
	return out, nil
}

// numTombstones returns the number of deleted ranges in the block. An unresolved delete counts as
// one, because the series that it matches are not known yet.
func (g deleteState) numTombstones() uint64 { return g.tombs.N + uint64(len(g.deletes)) }

// rank returns tier.rank for the block.
func (g deleteState) rank() uint64 {
	if g.dedup == nil {
		return 0
	}
	return g.dedup.rank
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// memoryWantedFor is how long reads yield after a write request has lacked memory.
const memoryWantedFor = time.Second

// pinnedTiers is the memtables and blocks that a querier keeps. It is immutable.
type pinnedTiers struct {
	store    *storeState
	tiers    []tier
	erasures uint64 // The value of storeState.erasures before the tiers were opened.
}

var _ readbudget.Pinned = (*pinnedTiers)(nil)

// BlocksWrites implements readbudget.Pinned. Unless a request lacks memory, a read may keep any
// memtable until the next one is half full, because near the series limit a single memtable exceeds
// the allowance.
func (p *pinnedTiers) BlocksWrites() (generation uint32, _ bool) {
	s := p.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	oldest := slices.IndexFunc(p.tiers, s.isFlushedMemtableLocked)
	if oldest < 0 {
		return 0, false
	}
	wanted := s.memoryWanted.Load()
	blocksRequest := wanted != nil && time.Since(*wanted) < memoryWantedFor
	blocksMemtable := s.isHalfFull() && s.pinnedTooMuchLocked()
	return p.tiers[oldest].m.gen, blocksRequest || blocksMemtable
}

// BlocksCleanup implements readbudget.Pinned. Replaced blocks have to go after an erasure, and once
// they take more of the disk than is left.
func (p *pinnedTiers) BlocksCleanup() bool {
	bytes, found := p.replacedBlocks()
	return found && (p.store.erasures.Load() != p.erasures || bytes > p.store.disk.Headroom())
}

// replacedBlocks returns the size of the blocks that are no longer installed. A flushed memtable may
// keep such blocks too, but their size is not counted.
func (p *pinnedTiers) replacedBlocks() (bytes int64, found bool) {
	s := p.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	installed := make(map[*blocks.Block]bool, len(s.blocks))
	for _, b := range s.blocks {
		installed[b.Block] = true
	}
	for _, t := range p.tiers {
		source, isBlock := t.r.(blocks.Source)
		isReplaced := isBlock && !installed[source.Block]
		if isReplaced {
			bytes += source.Size()
		}
		found = found || isReplaced || s.isFlushedMemtableLocked(t)
	}
	return bytes, found
}

// isFlushedMemtableLocked reports whether t is a memtable that is no longer part of the store.
func (s *storeState) isFlushedMemtableLocked(t tier) bool {
	return t.m != nil && t.m != s.active && !slices.Contains(s.frozen, t.m)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// maxSuspectPause limits the pause between two scrubs of a block whose reads keep failing.
const maxSuspectPause = 24 * time.Hour

// suspects records the open blocks of which a read has failed. That proves no corruption, because the
// error may be transient, or the same on every node. A scrub of the block's files decides, so an intact
// block never causes a restart. The zero value is empty. Safe for concurrent use.
type suspects struct {
	mu     sync.Mutex
	blocks map[*blocks.Block]suspicion
}

type suspicion struct {
	pending bool // A read has failed since the last conclusive scrub.
	corrupt bool
	// A scrub that finds no corruption doubles the pause before the next one.
	pause     time.Duration
	notBefore time.Time
}

func (s *suspects) update(b *blocks.Block, change func(*suspicion)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.blocks == nil {
		s.blocks = map[*blocks.Block]suspicion{}
	}
	x := s.blocks[b]
	change(&x)
	s.blocks[b] = x
	if x == (suspicion{}) {
		delete(s.blocks, b)
	}
}

// record notes the result of a scrub, or of another check of the block's files.
func (s *suspects) record(b *blocks.Block, err error) {
	corrupt := errors.Is(err, durable.ErrCorrupt)
	if err == nil || corrupt {
		s.update(b, func(x *suspicion) { x.pending, x.corrupt = false, corrupt })
	}
}

// postpone delays the next scrub of a block.
func (s *suspects) postpone(b *blocks.Block) {
	s.update(b, func(x *suspicion) {
		x.pause = min(max(2*x.pause, scrubDelay), maxSuspectPause)
		x.notBefore = time.Now().Add(x.pause)
	})
}

// current returns the entries of the blocks that still exist.
func (s *suspects) current() map[*blocks.Block]suspicion {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.blocks, func(b *blocks.Block, _ suspicion) bool { return b.Removed() })
	return maps.Clone(s.blocks)
}

// next returns the pending block whose scrub is due first, or nil.
func (s *suspects) next() (first *blocks.Block, due time.Time) {
	for b, x := range s.current() {
		if x.pending && (first == nil || x.notBefore.Before(due)) {
			first, due = b, x.notBefore
		}
	}
	return first, due
}

func (s *suspects) anyCorrupt() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.current())), func(x suspicion) bool { return x.corrupt })
}

// suspect requests a scrub of b, unless it is known to be corrupt. It does not block.
func (s *storeState) suspect(b *blocks.Block) {
	s.suspects.update(b, func(x *suspicion) { x.pending = !x.corrupt })
	kick(s.kickSuspects)
}

// ScrubBlock makes a block a suspect, because the caller has failed to read it. It reports whether that
// block is installed, and does nothing otherwise.
func (s *storeState) ScrubBlock(id ulid.ULID) bool {
	s.mu.RLock()
	i := slices.IndexFunc(s.blocks, func(b *block) bool { return b.Files.ULID == id })
	if i < 0 {
		s.mu.RUnlock()
		return false
	}
	b := s.blocks[i].Block
	s.mu.RUnlock()
	s.suspect(b)
	return true
}

// SuspectBlocks returns the blocks that are corrupt, or that await a scrub after a failed read.
func (s *storeState) SuspectBlocks() (ids []ulid.ULID) {
	for b, x := range s.suspects.current() {
		if x.pending || x.corrupt {
			ids = append(ids, b.Files.ULID)
		}
	}
	slices.SortFunc(ids, ulid.ULID.Compare)
	return slices.Compact(ids)
}

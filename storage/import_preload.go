// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"fmt"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// preloadTTL is how long a preloaded block stays open if its import never arrives.
	preloadTTL = time.Hour
	// maxPreloadedBlocks limits the number of preloaded blocks.
	maxPreloadedBlocks = 4096
)

// preloadedBlock is a block that was opened for an upcoming import.
type preloadedBlock struct {
	*block
	since time.Time
}

// PreloadImport opens the given blocks in dir for an upcoming Import, so that the Import needs no
// disk I/O. It has no other effect. It should not be called from the apply goroutine.
func (s *storeState) PreloadImport(ctx context.Context, dir string, from []blocks.Files) error {
	for _, f := range from {
		if err := progress.Advance(ctx); err != nil {
			return err
		}
		b, err := s.loadBlock(dir, f)
		if err != nil {
			return fmt.Errorf("open block %s for import: %w", f.ULID, err)
		}
		unpin(s.addPreloaded(b)...)
	}
	return nil
}

// DiscardPreloaded undoes PreloadImport for an import that will not be applied.
func (s *storeState) DiscardPreloaded(from []blocks.Files) {
	for _, f := range from {
		if b := s.takePreloaded(f.ULID); b != nil {
			b.Unpin()
		}
	}
}

// addPreloaded keeps b open for an import. It returns the blocks that the caller must unpin: those
// that expired or that b replaces, and b itself if it cannot be kept.
func (s *storeState) addPreloaded(b *block) (drop []*block) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, a := range s.preloaded {
		if id == b.Files.ULID || time.Since(a.since) > preloadTTL {
			drop = append(drop, a.block)
			delete(s.preloaded, id)
		}
	}
	if s.closed || len(s.preloaded) >= maxPreloadedBlocks {
		return append(drop, b)
	}
	s.preloaded[b.Files.ULID] = preloadedBlock{b, time.Now()}
	return drop
}

// takePreloaded removes and returns a block that PreloadImport opened, or nil if there is none.
func (s *storeState) takePreloaded(id ulid.ULID) *block {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.preloaded[id]
	delete(s.preloaded, id)
	return a.block
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// scrubDelay is the delay before the first scrub. Startup does not verify chunk segments, so
	// they should not have to wait for a full scrub interval.
	scrubDelay = time.Minute
	scrubRate  = 32 << 20 // Bytes per second, far below the throughput of a disk.
)

// scrubLoop verifies the checksums of all blocks every Options.ScrubInterval, unless that is 0.
// When woken by Scrub, it verifies them immediately and without a rate limit.
func (s *storeState) scrubLoop() {
	wait := min(scrubDelay, s.opts.ScrubInterval)
	for {
		var due <-chan time.Time
		if wait > 0 {
			due = time.After(wait)
		}
		limit := rate.Limit(scrubRate)
		select {
		case <-s.ctx.Done():
			return
		case <-s.kickScrub:
			limit = rate.Inf
		case <-due:
		}
		start := time.Now()
		err := s.scrub(rate.NewLimiter(limit, blocks.ReadSize))
		if s.ctx.Err() != nil {
			return
		}
		wait = s.opts.ScrubInterval
		s.metrics.scrubs.Inc()
		s.metrics.scrubSeconds.Set(time.Since(start).Seconds())
		switch {
		case err == nil:
			s.metrics.corrupt.Set(0) // Retention may have dropped the corrupt block.
		case errors.Is(err, durable.ErrCorrupt):
			_ = s.reportCorruption(err)
		default:
			s.metrics.scrubFailures.Inc()
			s.opts.Logger.Error("Failed to read all blocks for checksum verification, will retry", "in", scrubDelay,
				"err", err, "advice", durable.Advice(err, filepath.Dir(s.opts.Dir)))
			wait = scrubDelay
		}
	}
}

// scrub verifies the blocks that are installed when it starts, unless they are replaced meanwhile.
// The error lists every file that is corrupt or unreadable. It is a durable.ErrCorrupt if at least
// one file is corrupt.
//
// A scrub can take hours, and must not keep replaced blocks on the disk for that long. So it pins
// one block at a time, and abandons that block when it is uninstalled.
func (s *storeState) scrub(l *rate.Limiter) error {
	var ids []ulid.ULID
	s.mu.RLock()
	for _, b := range s.blocks {
		ids = append(ids, b.Files.ULID)
	}
	s.mu.RUnlock()
	var errs []error
	for len(ids) > 0 && s.ctx.Err() == nil {
		err := s.scrubBlock(ids[0], l)
		abandoned := errors.Is(err, context.Canceled) && !errors.Is(err, durable.ErrCorrupt)
		if !abandoned { // Otherwise look for the block again, because ResetAt may have reinstalled it.
			ids, errs = ids[1:], append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// scrubBlock verifies a block, if it is installed.
func (s *storeState) scrubBlock(id ulid.ULID, l *rate.Limiter) error {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	s.mu.Lock()
	i := slices.IndexFunc(s.blocks, func(b *block) bool { return b.Files.ULID == id })
	if i < 0 {
		s.mu.Unlock()
		return nil
	}
	b := s.blocks[i]
	b.cancelScrub = cancel
	b.Pin()
	s.mu.Unlock()
	defer b.Unpin()
	s.opts.onDisk()
	return b.Files.Scrub(ctx, b.Dir(), l)
}

// Scrub starts verifying the checksums of all blocks in the background, without waiting for the
// next scrub interval. Corruption is reported to Options.OnDamage. Scrub does nothing if
// Options.Manual is set.
func (s *storeState) Scrub() { kick(s.kickScrub) }

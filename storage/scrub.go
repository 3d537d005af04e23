// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"errors"
	"path/filepath"
	"time"

	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// scrubDelay is when the first pass begins. What a start does not verify, the
	// chunk segments, should not wait for a whole interval.
	scrubDelay = time.Minute
	scrubRate  = 32 << 20 // bytes per second, far below what a disk gives
)

// scrubber finds blocks that the disk has changed.
type scrubber struct{ *layout }

// scrubLoop compares all blocks with their checksums, again and again unless
// Options.ScrubInterval is 0, and at once when damage has been met.
func (s scrubber) scrubLoop() {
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
		s.m.scrubs.Inc()
		s.m.scrubSeconds.Set(time.Since(start).Seconds())
		switch {
		case err == nil:
			s.m.damaged.Set(0) // retention may have removed what was damaged
		case errors.Is(err, durable.ErrDamaged):
			_ = s.noteDamage(err)
		default:
			s.m.scrubFailures.Inc()
			s.opts.Logger.Error("Cannot read all blocks to compare them with their checksums, trying again", "in", scrubDelay,
				"err", err, "advice", durable.Advice(err, filepath.Dir(s.opts.Dir)))
			wait = scrubDelay
		}
	}
}

// scrub reads all blocks that are installed when it begins. The error names all files that are not what they were, and is an
// ErrDamaged then, and those that could not be read.
func (s scrubber) scrub(l *rate.Limiter) error {
	var errs []error
	for _, b := range s.pinned() {
		if s.ctx.Err() == nil {
			s.opts.onDisk()
			errs = append(errs, b.Files.Scrub(s.ctx, b.Dir(), l))
		}
		b.Unpin()
	}
	return errors.Join(errs...)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// scrubDelay is the least time between the start of the process and a periodic scrub, and the
	// pause before a failed one is retried.
	scrubDelay = time.Minute
	scrubRate  = 32 << 20 // Bytes per second, far below the throughput of a disk.
	// scrubFile holds the scrubPosition. It is beside Options.Dir, which a start empties.
	scrubFile = "scrub-position"
)

// scrubPosition lets the periodic scrub continue after a restart. If it started over, each start would
// read all blocks, and a node that restarts often would never reach the last ones.
type scrubPosition struct {
	// After is the last verified block of an unfinished scrub, which goes by ULID.
	After ulid.ULID `json:"after,omitzero"`
	// Ended is the end of the last scrub. It is zero while one is unfinished.
	Ended time.Time `json:"ended,omitzero"`
}

func (s *storeState) scrubPath() string { return filepath.Join(filepath.Dir(s.opts.Dir), scrubFile) }

// loadScrubPosition returns the zero value, which starts a new scrub, if the file is unusable.
func (s *storeState) loadScrubPosition() (p scrubPosition) {
	line, err := durable.ReadLine(s.scrubPath())
	if err != nil || json.Unmarshal(line, &p) != nil {
		return scrubPosition{}
	}
	return p
}

func (s *storeState) saveScrubPosition(p scrubPosition) {
	line, err := json.Marshal(p)
	if err == nil {
		err = durable.ReplaceLine(s.scrubPath(), line)
	}
	if err != nil && !durable.IsNoSpace(err) { // The node reports its full disk anyway.
		s.metrics.scrubFailures.Inc()
		s.opts.Logger.Warn("Failed to record the position of the scrub; the next start verifies some blocks again", "err", err)
	}
}

// scrubLoop verifies the checksums of all blocks every Options.ScrubInterval, unless that is 0.
func (s *storeState) scrubLoop() {
	interval := s.opts.ScrubInterval
	if interval <= 0 {
		return
	}
	position := s.loadScrubPosition()
	wait := min(max(time.Until(position.Ended.Add(interval)), scrubDelay), interval)
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-time.After(wait):
		}
		start := time.Now()
		verified, err := s.scrubAfter(position.After)
		if s.ctx.Err() != nil {
			return
		}
		s.recordScrub(start, err)
		position, wait = scrubPosition{}, interval
		if isUnreadable(err) {
			position, wait = scrubPosition{After: verified}, scrubDelay
		}
	}
}

// scrubAfter continues the periodic scrub, and reports corruption at once. It returns the last block
// before the first failure. The position on disk stays there too, so that a restart hides nothing.
func (s *storeState) scrubAfter(after ulid.ULID) (verified ulid.ULID, failures error) {
	limiter := rate.NewLimiter(scrubRate, blocks.ReadSize)
	verified = after
	for _, id := range s.blockIDs() {
		if id.Compare(after) <= 0 {
			continue
		}
		err := s.scrubBlocks([]ulid.ULID{id}, limiter)
		if s.ctx.Err() != nil {
			return verified, s.ctx.Err()
		}
		failures = errors.Join(failures, s.reportCorruption(err))
		if failures == nil {
			verified = id
			s.saveScrubPosition(scrubPosition{After: id})
		}
	}
	if failures == nil {
		s.saveScrubPosition(scrubPosition{Ended: time.Now()})
	}
	return verified, failures
}

// scrubOnDemandLoop scrubs the suspects without a rate limit. After a call of Scrub, it also reads all
// other blocks, unless one is already known to be corrupt.
func (s *storeState) scrubOnDemandLoop() {
	unlimited := rate.NewLimiter(rate.Inf, blocks.ReadSize)
	var suspectDue, retryAll <-chan time.Time
	for {
		all := false
		select {
		case <-s.ctx.Done():
			return
		case <-s.kickSuspects:
		case <-suspectDue:
		case <-s.kickScrub:
			all = true
		case <-retryAll:
			all = true
		}
		suspectDue = s.scrubSuspects(unlimited)
		if !all || s.suspects.anyCorrupt() {
			continue
		}
		start := time.Now()
		err := s.scrub(unlimited)
		if s.ctx.Err() != nil {
			return
		}
		s.recordScrub(start, s.reportCorruption(err))
		retryAll = nil
		if isUnreadable(err) {
			retryAll = time.After(scrubDelay)
		}
	}
}

// scrubSuspects scrubs the suspects that are due. It returns a timer for the next one, or nil.
func (s *storeState) scrubSuspects(l *rate.Limiter) <-chan time.Time {
	for {
		b, due := s.suspects.next()
		start := time.Now()
		switch {
		case b == nil:
			return nil
		case due.After(start):
			return time.After(due.Sub(start))
		}
		// The block may have no pins left, and only be open for a reader that keeps failing.
		s.opts.onDisk()
		err := b.Files.Scrub(progress.With(s.ctx, nil), b.Dir(), l)
		if s.ctx.Err() != nil {
			return nil
		}
		if b.Removed() {
			continue
		}
		if err == nil {
			s.opts.Logger.Warn("A read of a block has failed, but its files are intact", "block", b.Dir())
		}
		s.suspects.record(b, err)
		s.suspects.postpone(b)
		s.recordScrub(start, s.reportCorruption(err))
	}
}

func isUnreadable(err error) bool { return err != nil && !errors.Is(err, durable.ErrCorrupt) }

// recordScrub updates the metrics after a scrub, and logs the files that it could not read.
func (s *storeState) recordScrub(start time.Time, err error) {
	s.metrics.scrubs.Inc()
	s.metrics.scrubSeconds.Set(time.Since(start).Seconds())
	switch {
	case err == nil && len(s.SuspectBlocks()) == 0:
		s.metrics.corrupt.Set(0) // Retention may have dropped the corrupt block.
	case isUnreadable(err):
		s.metrics.scrubFailures.Inc()
		s.opts.Logger.Error("Failed to read all blocks for checksum verification, will retry",
			"err", err, "advice", durable.Advice(err, filepath.Dir(s.opts.Dir)))
	}
}

// blockIDs returns the ULIDs of the installed blocks in ascending order.
func (s *storeState) blockIDs() (ids []ulid.ULID) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, b := range s.blocks {
		ids = append(ids, b.Files.ULID)
	}
	slices.SortFunc(ids, ulid.ULID.Compare)
	return ids
}

// scrub is scrubBlocks for all blocks that are installed when it starts.
func (s *storeState) scrub(l *rate.Limiter) error { return s.scrubBlocks(s.blockIDs(), l) }

// scrubBlocks verifies blocks, unless they are replaced meanwhile. The error lists every file that is
// corrupt or unreadable. It is a durable.ErrCorrupt if at least one file is corrupt.
//
// A scrub can take hours, and must not keep replaced blocks on the disk for that long. So it pins
// one block at a time, and abandons that block when it is uninstalled.
func (s *storeState) scrubBlocks(ids []ulid.ULID, l *rate.Limiter) error {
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
	// Nobody waits for a scrub, so its ticks could only hide the stall of other work.
	ctx, cancel := context.WithCancel(progress.With(s.ctx, nil))
	defer cancel()
	s.mu.Lock()
	i := slices.IndexFunc(s.blocks, func(b *block) bool { return b.Files.ULID == id })
	if i < 0 {
		s.mu.Unlock()
		return nil
	}
	b := s.blocks[i]
	if b.cancelScrubs == nil {
		b.uninstalled, b.cancelScrubs = context.WithCancel(context.Background())
	}
	stop := context.AfterFunc(b.uninstalled, cancel)
	b.Pin()
	s.mu.Unlock()
	defer stop()
	defer b.Unpin()
	s.opts.onDisk()
	err := b.Files.Scrub(ctx, b.Dir(), l)
	s.suspects.record(b.Block, err)
	return err
}

// Scrub starts looking for corrupt blocks in the background, without waiting for the next scrub
// interval. Corruption is reported to Options.OnDamage. Scrub does nothing if Options.Manual is set.
func (s *storeState) Scrub() { kick(s.kickScrub) }

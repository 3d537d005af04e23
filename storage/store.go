// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// ErrClosed is returned by calls on a closed Store.
var ErrClosed = errors.New("storage is closed")

const (
	retryMin = time.Second
	retryMax = time.Minute
)

// Store holds the samples of one node. Methods that change the logical state must be called from
// the apply goroutine. The others are safe for concurrent use, unless documented otherwise.
type Store struct {
	// storeState is embedded because its exported methods are part of the API of Store.
	*storeState

	// pos is the current log position (see SetPosition). Only the apply goroutine uses it.
	pos uint64
	// liveSeries is set by SetLiveSeries. Only the apply goroutine uses it.
	liveSeries int64
	stallLog   *logging.Limiter
	// retentionSize is nil until SetRetentionSize is called.
	retentionSize atomic.Pointer[func() int64]
	lowDisk       atomic.Bool
	// compactMu serializes compactions and tombstone cleanups, because both replace blocks.
	compactMu  sync.Mutex
	retryTimer *time.Timer // See retryLater. Guarded by compactMu.
}

// Open deletes the contents of o.Dir and opens an empty store in it.
func Open(o Options) (*Store, error) {
	o.setDefaults()
	wakeUp := func() chan struct{} { return make(chan struct{}, 1) }
	l := &storeState{
		opts:         o,
		kickFlush:    wakeUp(),
		kickCompact:  wakeUp(),
		kickResolve:  wakeUp(),
		kickDedup:    wakeUp(),
		kickScrub:    wakeUp(),
		kickSuspects: wakeUp(),
		preloaded:    map[ulid.ULID]preloadedBlock{},
	}
	l.ledger.register(o.Memory)
	l.disk = diskbudget.New(o.Dir, l.flushBytes, o.Logger, o.Registerer)
	l.drained.L = &l.mu
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.ctx, l.work = progress.Track(l.ctx)
	l.metrics = newMetrics(o.Registerer, l)
	var err error
	if l.folder, err = blocks.OpenFolder(o.Dir, l.metrics.compactor, o.Logger, o.onDisk, l.effectiveFloatEncoding, l.suspect); err != nil {
		l.cancel()
		return nil, err
	}
	s := &Store{storeState: l, liveSeries: math.MaxInt64, stallLog: &logging.Limiter{}}
	c, err := s.Load("", nil)
	if err != nil {
		s.cancel()
		return nil, err
	}
	s.ResetAt(0, c, NoTime, nil)
	if !o.Manual {
		s.wg.Go(func() {
			s.runWorker("Memtable flush failed", s.FlushOne, s.kickFlush, s.metrics.flushFailures, retryMax)
		})
		s.wg.Go(func() {
			// The blocks that fail back off instead of the worker, so that the others need not wait.
			s.runWorker("Block compaction failed", s.CompactOne, s.kickCompact, s.metrics.compactionFailures, retryMin)
		})
		s.wg.Go(func() {
			s.runWorker("Failed to resolve deletes into tombstones", s.ResolveDeletesOne, s.kickResolve, s.metrics.resolveFailures, retryMax)
		})
		s.wg.Go(func() {
			s.runWorker("Failed to deduplicate an imported block", s.DeduplicateOne, s.kickDedup, s.metrics.resolveFailures, retryMax)
		})
		s.wg.Go(s.scrubLoop)
		s.wg.Go(s.scrubOnDemandLoop)
		s.wg.Go(s.prepareLoop)
	}
	return s, nil
}

// runWorker calls step until it reports that there is no more work, and then waits for the next
// kick. It retries errors with exponential backoff, except that it exits after a disk write failure
// (durable.ErrWrite).
func (s *Store) runWorker(name string, step func() (bool, error), kick <-chan struct{}, failures prometheus.Counter, maxWait time.Duration) {
	wait := retryMin
	for s.ctx.Err() == nil {
		worked, err := step()
		switch {
		case errors.Is(err, durable.ErrWrite):
			failures.Inc()
			s.opts.Logger.Error(name+"; not retrying after a disk write error", "err", err)
			return
		case err != nil && s.ctx.Err() == nil:
			failures.Inc()
			s.opts.Logger.Error(name+"; will retry", "in", wait, "err", err)
			select {
			case <-time.After(wait):
			case <-s.ctx.Done():
			}
			wait = min(2*wait, maxWait)
			continue
		case worked:
			wait = retryMin
			continue
		}
		select {
		case <-kick:
		case <-s.ctx.Done():
			return
		}
	}
}

// ResetAt replaces the content of the store with c, which is the state at the log position pos, and
// sets the cutoff. known, which may be nil, is called for each series of the new active memtable.
// The results of running flushes and compactions are discarded. Running queries keep reading the
// old content. Must be called from the apply goroutine.
//
// The new active memtable can be flushed or saved before the next entry, and then records pos. If
// that were too low, a node that catches up from this one would skip the memtable's samples.
func (s *Store) ResetAt(pos uint64, c *Content, cutoff int64, known SeriesResolver) {
	s.pos = pos
	active := c.mems[len(c.mems)-1]
	if known == nil {
		known = func(labels.Labels) (labels.Labels, *Ref) { return labels.EmptyLabels(), nil }
	}
	active.restoreRefs(known)
	s.changes.Begin(AllTimes)
	defer s.changes.End()
	s.mu.Lock()
	mems := append(s.frozen, s.active)
	s.frozen, s.active = c.mems[:len(c.mems)-1], active
	s.activeTable.Store(active.Table)
	s.resets++
	s.replaceLocked(s.blocks, c.blocks)
	for _, a := range s.preloaded {
		s.replaceLocked([]*block{a.block}, nil)
	}
	clear(s.preloaded)
	s.cutoff.Store(cutoff)
	s.expiry.Store(c.Expiry)
	s.drained.Broadcast()
	s.mu.Unlock()
	for _, m := range mems {
		m.release()
	}
	s.liveSeries = math.MaxInt64
	s.measure()
	kick(s.kickFlush)
	kick(s.kickCompact)
}

// Close stops the background goroutines and waits for them, and for queries that are still reading
// blocks. It does not flush memtables, because their samples are in the log.
func (s *Store) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	s.cancel()
	s.drained.Broadcast()
	installed := s.blocks
	s.mu.Unlock()
	// Close the queriers of pending import deduplications first. They keep other blocks open, and
	// the removal of a replaced block waits for its readers.
	for _, b := range installed {
		if b.Ended != nil {
			_ = b.Ended()
		}
	}
	s.wg.Wait()
	s.mu.Lock()
	mems := append(s.frozen, s.active)
	installed = s.blocks
	for _, a := range s.preloaded {
		installed = append(installed, a.block)
	}
	s.active, s.frozen, s.blocks, s.preloaded = nil, nil, nil, nil
	s.mu.Unlock()
	for _, m := range mems {
		m.release()
	}
	var errs []error
	for _, b := range installed {
		errs = append(errs, b.Close())
	}
	s.folder.Close()
	return errors.Join(errs...)
}

// SetLowDisk records whether the disk is nearly full, and retries postponed rewrites.
func (s *Store) SetLowDisk(low bool) {
	s.lowDisk.Store(low)
	kick(s.kickCompact)
}

// LowDisk returns the value last passed to SetLowDisk.
func (s *Store) LowDisk() bool { return s.lowDisk.Load() }

// SetPosition sets the log position of subsequent appends and deletes. Blocks record it in
// blocks.Files.Pos. Must be called from the apply goroutine.
func (s *Store) SetPosition(pos uint64) { s.pos = pos }

// SetCutoff raises the retention cutoff to t and drops the blocks that are entirely below it. It
// never lowers the cutoff; see LowerCutoff. Must be called from the apply goroutine.
func (s *Store) SetCutoff(t int64) {
	if t <= s.cutoff.Load() {
		return
	}
	s.changes.Begin(ChangeRange{From: s.cutoff.Load(), To: t - 1})
	defer s.changes.End()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cutoff.Store(t)
	s.dropExpiredLocked()
}

// LowerCutoff lowers the retention cutoff to t. The caller must first delete all samples below the
// old cutoff, or they could become visible again. Must be called from the apply goroutine.
func (s *Store) LowerCutoff(t int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cutoff.Store(min(s.cutoff.Load(), t))
}

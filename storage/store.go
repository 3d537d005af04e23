// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// ErrClosed is returned by calls on a closed Store.
var ErrClosed = errors.New("storage is closed")

const (
	retryMin = time.Second
	retryMax = time.Minute
)

// Store holds the samples of one node. Its own methods are for the applier; those of its parts are for any goroutine, unless
// they say something else.
type Store struct {
	*layout
	flusher
	merger
	scrubber

	pos uint64 // see SetPosition; applier only
}

// Open empties o.Dir and opens an empty store in it.
func Open(o Options) (*Store, error) {
	o.setDefaults()
	wakeUp := func() chan struct{} { return make(chan struct{}, 1) }
	l := &layout{
		disk:      &disk{opts: o, kickScrub: wakeUp()},
		kickFlush: wakeUp(), kickMerge: wakeUp(), kickSettle: wakeUp(), kickCompare: wakeUp(),
		ahead: map[ulid.ULID]ahead{},
	}
	l.drained.L = &l.mu
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.m = newMetrics(o.Registerer, l)
	var err error
	if l.files, err = blocks.OpenFolder(o.Dir, l.m.compactor, o.Logger, o.onDisk, l.floats); err != nil {
		l.cancel()
		return nil, err
	}
	s := &Store{layout: l, flusher: flusher{l}, merger: merger{settler: settler{l}}, scrubber: scrubber{l}}
	c, err := s.Load("", nil)
	if err != nil {
		s.cancel()
		return nil, err
	}
	s.Reset(c, NoTime, nil)
	if !o.Manual {
		s.wg.Go(func() { s.work("Flushing a memtable", s.FlushOne, s.kickFlush, s.m.flushFailures) })
		s.wg.Go(func() { s.work("Merging blocks", s.MergeOne, s.kickMerge, s.m.mergeFailures) })
		s.wg.Go(func() {
			s.work("Finding the samples that a delete hides", s.SettleOne, s.kickSettle, s.m.settleFailures)
		})
		s.wg.Go(func() {
			s.work("Comparing an imported block with the others", s.CompareOne, s.kickCompare, s.m.settleFailures)
		})
		s.wg.Go(s.scrubLoop)
		s.wg.Go(s.prepareLoop)
	}
	return s, nil
}

// work does one after the other until there is nothing left to do, and again at
// each kick. What failed is tried again, but not what the disk itself has
// failed (ErrWrite).
func (s *Store) work(name string, one func() (bool, error), kick <-chan struct{}, failures prometheus.Counter) {
	wait := retryMin
	for s.ctx.Err() == nil {
		worked, err := one()
		switch {
		case errors.Is(err, durable.ErrWrite):
			failures.Inc()
			s.opts.Logger.Error(name+"; no other will be tried", "err", err)
			return
		case err != nil && s.ctx.Err() == nil:
			failures.Inc()
			s.opts.Logger.Error(name+"; will try again", "in", wait, "err", err)
			select {
			case <-time.After(wait):
			case <-s.ctx.Done():
			}
			wait = min(2*wait, retryMax)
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

// Reset replaces the content of the store by c, and sets the cutoff. known is asked for the series of the active memtable; it may be nil.
// Running flushes and merges are discarded; running queries keep what they read. Applier only.
func (s *Store) Reset(c *Content, cutoff int64, known Known) {
	active := c.mems[len(c.mems)-1]
	if known == nil {
		known = func(labels.Labels) (labels.Labels, *Ref) { return labels.EmptyLabels(), nil }
	}
	active.introduce(known)
	s.mu.Lock()
	mems := append(s.frozen, s.active)
	s.frozen, s.active = c.mems[:len(c.mems)-1], active
	s.resets++
	s.replaceLocked(s.blocks, c.blocks)
	for _, a := range s.ahead {
		s.replaceLocked([]*block{a.block}, nil)
	}
	clear(s.ahead)
	s.cutoff.Store(cutoff)
	s.drained.Broadcast()
	s.mu.Unlock()
	for _, m := range mems {
		m.release()
	}
	kick(s.kickFlush)
	kick(s.kickMerge)
}

// Close stops the background work and waits for it, and for running queries'
// blocks. Nothing is flushed: what matters is in the log.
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
	for _, b := range installed { // they read other blocks, for the end of which those wait that were replaced
		if b.Ended != nil {
			_ = b.Ended()
		}
	}
	s.wg.Wait()
	s.mu.Lock()
	mems := append(s.frozen, s.active)
	installed = s.blocks
	for _, a := range s.ahead {
		installed = append(installed, a.block)
	}
	s.active, s.frozen, s.blocks, s.ahead = nil, nil, nil, nil
	s.mu.Unlock()
	for _, m := range mems {
		m.release()
	}
	var errs []error
	for _, b := range installed {
		errs = append(errs, b.Close())
	}
	s.files.Close()
	return errors.Join(errs...)
}

// SetPosition tells the position in the log of what is appended and deleted from
// now on. Blocks carry it, see blocks.Files.Pos. Applier only.
func (s *Store) SetPosition(pos uint64) { s.pos = pos }

// SetCutoff raises the retention limit; LowerCutoff lowers it. Blocks wholly
// below are dropped. Applier only.
func (s *Store) SetCutoff(t int64) {
	if t <= s.cutoff.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cutoff.Store(t)
	s.dropExpiredLocked()
}

// LowerCutoff lowers the retention limit. What was below it must have been deleted. Applier only.
func (s *Store) LowerCutoff(t int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cutoff.Store(min(s.cutoff.Load(), t))
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package flow

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// GroupEntries is the maximum number of entries in a group.
	GroupEntries = 32
	// GroupBytes is the size at which a group is full. Beyond it, the data costs more than the
	// messages and fsyncs that grouping saves.
	GroupBytes = 128 << 10
	// groupWait is the longest time that the first entry of a group waits for more entries.
	groupWait = 2 * time.Millisecond
)

// Groups implements group commit: entries from several writers share one message to each follower
// and one fsync on each node. That fixed overhead costs more than a thousand samples do.
//
// Raft itself batches only the entries that arrive while its disk is busy. However, most writers
// send their next entry as soon as the previous one is committed. A group therefore waits for as
// many entries as were in flight concurrently since the previous group was flushed. A single writer
// never waits.
//
// An entry whose latency does not matter can be deferred instead. It joins the next group, and
// causes a flush of its own only if there is none in time.
type Groups[E any] struct {
	commit func([]E)

	mu       sync.Mutex // Protects the fields below.
	open     *group[E]  // The group that is collecting entries, or nil.
	inFlight int        // Entries that are waiting or being committed, except deferred ones.
	expected int        // Peak of inFlight since the last flush.
	// The groups with deferred entries that are open or being committed.
	deferring map[*group[E]]struct{}
}

type group[E any] struct {
	entries []E
	bytes   int
	writers int         // Entries that are not deferred.
	timer   *time.Timer // Nil if the group never had to wait.
	due     time.Time   // When timer fires.
	done    chan struct{}
}

// NewGroups returns a Groups that calls commit for each group on a new goroutine, so a group does
// not wait for the previous one. The caller must limit the entries in flight; see Inflight.
func NewGroups[E any](commit func([]E)) *Groups[E] {
	return &Groups[E]{commit: commit, deferring: map[*group[E]]struct{}{}}
}

// Add adds an entry of the given size to the open group. An urgent entry flushes the group
// immediately. The returned channel is closed after commit has returned.
func (s *Groups[E]) Add(e E, bytes int, urgent bool) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.joinLocked(e, bytes)
	g.writers++
	s.inFlight++
	s.expected = max(s.expected, s.inFlight)
	if urgent || g.isFull() || g.writers >= s.expected {
		s.flushLocked(g)
	} else {
		s.flushWithinLocked(g, groupWait)
	}
	return g.done
}

// AddDeferred is like Add, but the entry waits up to maxWait for the group to be flushed.
func (s *Groups[E]) AddDeferred(e E, bytes int, maxWait time.Duration) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.joinLocked(e, bytes)
	s.deferring[g] = struct{}{}
	if g.isFull() {
		s.flushLocked(g)
	} else {
		s.flushWithinLocked(g, maxWait)
	}
	return g.done
}

// FlushDeferred ends the wait of all deferred entries. It returns when commit has returned for
// them, or when ctx is done.
func (s *Groups[E]) FlushDeferred(ctx context.Context) {
	s.mu.Lock()
	if _, ok := s.deferring[s.open]; ok {
		s.flushLocked(s.open)
	}
	groups := slices.Collect(maps.Keys(s.deferring))
	s.mu.Unlock()
	for _, g := range groups {
		select {
		case <-g.done:
		case <-ctx.Done():
		}
	}
}

func (g *group[E]) isFull() bool { return g.bytes >= GroupBytes || len(g.entries) >= GroupEntries }

// joinLocked adds an entry to the open group, which it creates if necessary.
func (s *Groups[E]) joinLocked(e E, bytes int) *group[E] {
	if s.open == nil {
		s.open = &group[E]{done: make(chan struct{})}
	}
	g := s.open
	g.entries, g.bytes = append(g.entries, e), g.bytes+bytes
	return g
}

// flushWithinLocked schedules a flush of g after d, unless an earlier one is scheduled.
func (s *Groups[E]) flushWithinLocked(g *group[E], d time.Duration) {
	switch due := time.Now().Add(d); {
	case g.timer == nil:
		g.due, g.timer = due, time.AfterFunc(d, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.open == g {
				s.flushLocked(g)
			}
		})
	case due.Before(g.due):
		g.due = due
		g.timer.Reset(d)
	}
}

func (s *Groups[E]) flushLocked(g *group[E]) {
	if g.timer != nil {
		g.timer.Stop()
	}
	s.open, s.expected = nil, s.inFlight
	go func() {
		s.commit(g.entries)
		s.mu.Lock()
		// Do this before waking the writers, or their next entries would be counted twice.
		s.inFlight -= g.writers
		delete(s.deferring, g)
		s.mu.Unlock()
		close(g.done)
	}()
}

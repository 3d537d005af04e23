// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package flow

import (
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
type Groups[E any] struct {
	commit func([]E)

	mu       sync.Mutex // Protects the fields below.
	open     *group[E]  // The group that is collecting entries, or nil.
	inFlight int        // Entries that are waiting or being committed.
	expected int        // Peak of inFlight since the last flush.
}

type group[E any] struct {
	entries []E
	bytes   int
	timer   *time.Timer // Nil if the group never had to wait.
	done    chan struct{}
}

// NewGroups returns a Groups that calls commit for each group on a new goroutine, so a group does
// not wait for the previous one. The caller must limit the entries in flight; see Inflight.
func NewGroups[E any](commit func([]E)) *Groups[E] {
	return &Groups[E]{commit: commit}
}

// Add adds an entry of the given size to the open group. An urgent entry flushes the group
// immediately. The returned channel is closed after commit has returned.
func (s *Groups[E]) Add(e E, bytes int, urgent bool) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = &group[E]{done: make(chan struct{})}
	}
	g := s.open
	g.entries, g.bytes = append(g.entries, e), g.bytes+bytes
	s.inFlight++
	s.expected = max(s.expected, s.inFlight)
	if urgent || g.bytes >= GroupBytes || len(g.entries) >= min(GroupEntries, s.expected) {
		s.flushLocked(g)
	} else if g.timer == nil {
		g.timer = time.AfterFunc(groupWait, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.open == g {
				s.flushLocked(g)
			}
		})
	}
	return g.done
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
		s.inFlight -= len(g.entries)
		s.mu.Unlock()
		close(g.done)
	}()
}

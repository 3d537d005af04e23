// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"sync"

	"github.com/hashicorp/raft"
)

// commitRelay passes the commit index from a read index response to the follower's Raft.
//
// Workaround: hashicorp/raft 1.7.3 sends a new commit index only with the next entries, or after one
// to two CommitTimeouts, and a read right after a write would wait for that. The relay instead builds
// the empty request that the leader would send next. That is as safe as the leader's own request,
// because Raft checks its term, and that the log matches the leader's up to the committed index.
//
// Cost: none on the network. Test: TestFollowerReadNeedsNoTimer. The workaround can be removed when
// Raft notifies followers of a new commit index.
type commitRelay struct {
	due chan struct{} // Signals that request may have a result.

	mu          sync.Mutex // Protects the fields below.
	term, index uint64     // The leader of term has committed index.
	// next is the empty request that follows the leader's latest one, with that one's commit index.
	next raft.AppendEntriesRequest
}

func newCommitRelay() *commitRelay { return &commitRelay{due: make(chan struct{}, 1)} }

// learn records that the leader of term has committed index.
func (c *commitRelay) learn(term, index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.term, c.index = term, index
	c.signalLocked()
}

// observe records a request that is about to be passed to Raft.
func (c *commitRelay) observe(m *raft.AppendEntriesRequest) {
	if isHeartbeat(m) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.next = *m
	if len(m.Entries) > 0 {
		last := m.Entries[len(m.Entries)-1]
		c.next.PrevLogEntry, c.next.PrevLogTerm, c.next.Entries = last.Index, last.Term, nil
	}
	c.signalLocked()
}

func (c *commitRelay) signalLocked() {
	if !c.hasNewsLocked() {
		return
	}
	select {
	case c.due <- struct{}{}:
	default:
	}
}

// hasNewsLocked requires equal terms, because the entries of another leader may differ from those
// that were committed.
func (c *commitRelay) hasNewsLocked() bool {
	return c.term == c.next.Term && min(c.index, c.next.PrevLogEntry) > c.next.LeaderCommitIndex
}

// request returns a request that advances Raft's commit index, or nil if there is no need for one.
func (c *commitRelay) request() *raft.AppendEntriesRequest {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasNewsLocked() {
		return nil
	}
	c.next.LeaderCommitIndex = min(c.index, c.next.PrevLogEntry)
	return new(c.next)
}

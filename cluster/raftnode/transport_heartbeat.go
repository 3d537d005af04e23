// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// heartbeatFilter holds back the heartbeats to a follower for as long as it accepts other requests.
// Raft sends them at random times, so each would wake both nodes, only to repeat that the leader
// lives. Raft makes no further heartbeat while one is held back, so the leader does not wake either.
//
// Raft's VerifyLeader, which counts heartbeats, must not be used.
type heartbeatFilter struct {
	maxAge time.Duration // How long an accepted request replaces heartbeats.

	mu       sync.Mutex // Protects the fields below.
	term     uint64
	stopped  bool
	contacts map[raft.ServerID]contact
}

// contact stands for the latest request that a follower has accepted.
type contact struct {
	timer   *time.Timer // Closes expired.
	expired chan struct{}
}

// expireIn reports whether c has been valid until now, and if so, moves its end.
func (c contact) expireIn(d time.Duration) (wasValid bool) {
	wasValid = c.timer != nil && c.timer.Stop()
	if wasValid {
		c.timer.Reset(d)
	}
	return wasValid
}

func isHeartbeat(m *raft.AppendEntriesRequest) bool {
	return m.PrevLogEntry == 0 && len(m.Entries) == 0
}

// awaitNeed blocks while m is a redundant heartbeat, and reports whether it was one.
func (f *heartbeatFilter) awaitNeed(id raft.ServerID, m *raft.AppendEntriesRequest) (waited bool) {
	f.mu.Lock()
	expired, isCurrent := f.contacts[id].expired, m.Term == f.term
	f.mu.Unlock()
	if !isHeartbeat(m) || !isCurrent || expired == nil {
		return false
	}
	select {
	case <-expired:
		return false
	default:
		<-expired
		return true
	}
}

// observe takes the outcome of a request.
func (f *heartbeatFilter) observe(id raft.ServerID, m *raft.AppendEntriesRequest, sent time.Time, succeeded bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if m.Term > f.term {
		f.expireAllLocked()
		f.term, f.contacts = m.Term, map[raft.ServerID]contact{}
	}
	left := f.maxAge - time.Since(sent)
	switch {
	case m.Term < f.term || f.contacts == nil || f.stopped:
	case !succeeded:
		f.contacts[id].expireIn(0)
	case !isHeartbeat(m) && !f.contacts[id].expireIn(left):
		expired := make(chan struct{})
		f.contacts[id] = contact{time.AfterFunc(left, func() { close(expired) }), expired}
	}
}

// stop ends all current and future waits.
func (f *heartbeatFilter) stop() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stopped = true
	f.expireAllLocked()
}

func (f *heartbeatFilter) expireAllLocked() {
	for _, c := range f.contacts {
		c.expireIn(0)
	}
}

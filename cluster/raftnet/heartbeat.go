// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// heartbeatFilter omits the heartbeats to a follower that has just accepted another request. Raft
// sends them at random times, so each would wake both nodes, only to repeat that the leader lives.
//
// Cost: like the idler, it lets a partitioned leader keep its lease up to maxAge longer. Raft's
// VerifyLeader, which counts heartbeats, must not be used.
type heartbeatFilter struct {
	maxAge time.Duration

	mu       sync.Mutex // Protects the fields below.
	term     uint64
	accepted map[raft.ServerID]time.Time // When the latest request was sent, if it has succeeded.
}

func isHeartbeat(m *raft.AppendEntriesRequest) bool {
	return m.PrevLogEntry == 0 && len(m.Entries) == 0
}

// isRedundant reports whether m is a heartbeat that need not be sent.
func (f *heartbeatFilter) isRedundant(id raft.ServerID, m *raft.AppendEntriesRequest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return isHeartbeat(m) && m.Term == f.term && time.Since(f.accepted[id]) < f.maxAge
}

// observe takes the outcome of a request.
func (f *heartbeatFilter) observe(id raft.ServerID, m *raft.AppendEntriesRequest, sent time.Time, succeeded bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if m.Term != f.term || f.accepted == nil {
		f.term, f.accepted = m.Term, map[raft.ServerID]time.Time{}
	}
	switch {
	case !succeeded:
		delete(f.accepted, id)
	case !isHeartbeat(m):
		f.accepted[id] = sent
	}
}

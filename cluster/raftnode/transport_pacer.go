// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/flow"
)

const (
	// pause is how long replication to a follower pauses after it acknowledges entries that were
	// already committed.
	pause = 10 * time.Millisecond
	// busyInterval is the longest gap between two responses at which a pause still saves messages.
	busyInterval = 2 * pause
)

// pacer sends fewer, larger AppendEntries requests to followers that no write is waiting for. Each
// request costs the follower an fsync, regardless of its size.
//
// A quorum commits an entry, so the slowest follower's response changes nothing. The pacer briefly
// withholds that response from Raft, whose next request then carries all entries appended in the
// meantime. To Raft this looks like a slow network. If another follower fails, writes are delayed
// by at most one pause.
type pacer struct {
	committed func() uint64

	mu           sync.Mutex // Protects the fields below.
	lastResponse map[raft.ServerID]time.Time
	awaited      uint64        // Highest index that a follower read is waiting for.
	wake         chan struct{} // Closed and replaced when awaited increases.
}

func newPacer(committed func() uint64) *pacer {
	return &pacer{committed: committed, lastResponse: map[raft.ServerID]time.Time{}, wake: make(chan struct{})}
}

// afterAppend is called when a follower has stored the entries of m, whose total size is bytes. It
// blocks for as long as the response should be withheld from Raft.
func (p *pacer) afterAppend(id raft.ServerID, m *raft.AppendEntriesRequest, bytes int) {
	last, now := m.Entries[len(m.Entries)-1].Index, time.Now()
	p.mu.Lock()
	before, awaited, wake := p.lastResponse[id], p.awaited, p.wake
	p.lastResponse[id] = now
	p.mu.Unlock()
	switch {
	// A write or a read is waiting for this follower.
	case last > p.committed(), min(last, m.LeaderCommitIndex) < awaited:
	// The batch was large, so the follower may be catching up.
	case len(m.Entries) >= flow.GroupEntries, bytes >= flow.GroupBytes:
	case now.Sub(before) < busyInterval:
		select {
		case <-time.After(pause):
		case <-wake:
		}
	}
}

// Hurry suspends pacing until the followers have learned that index is committed. It is called when
// a follower read waits for that index.
func (p *pacer) Hurry(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if index > p.awaited {
		close(p.wake)
		p.awaited, p.wake = index, make(chan struct{})
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
)

// idler pauses replication to followers that have all entries and know that they are committed.
//
// Workaround: hashicorp/raft 1.7.3 does not send the commit index when it moves, but repeats it in
// an empty request after every CommitTimeout. That timeout must be short to keep followers current,
// so these requests would be most of the work of an idle cluster. The idler withholds the response to
// the request that has brought a follower up to date until the log grows. To Raft this looks like a
// slow network. Heartbeats have their own goroutine and are not affected.
//
// Cost: Raft counts the delayed response as contact, so a partitioned leader may keep its lease one
// pause longer. Test: TestIdleClusterIsQuiet. The workaround can be removed when Raft notifies
// followers of a new commit index.
type idler struct {
	backlogged func(id string) bool          // See TransportConfig.Backlogged.
	pause      func(id string) time.Duration // See TransportConfig.IdlePause.

	mu      sync.Mutex    // Protects the fields below.
	last    uint64        // Index of the entry that was stored last.
	stopped bool          // Set by StopIdling.
	wake    chan struct{} // Closed when last or stopped changes. Nil if nothing has waited since.
}

// afterEmptyAppend is called when a follower has accepted m, which has no entries. It blocks for as
// long as the response should be withheld from Raft.
func (i *idler) afterEmptyAppend(id raft.ServerID, m *raft.AppendEntriesRequest) {
	if isHeartbeat(m) || m.LeaderCommitIndex < m.PrevLogEntry || i.backlogged(string(id)) {
		return
	}
	i.mu.Lock()
	if i.wake == nil {
		i.wake = make(chan struct{})
	}
	idle, wake := !i.stopped && i.last == m.PrevLogEntry, i.wake
	i.mu.Unlock()
	if idle {
		select {
		case <-time.After(i.pause(string(id))):
		case <-wake:
		}
	}
}

func (i *idler) wakeLocked() {
	if i.wake != nil {
		close(i.wake)
		i.wake = nil
	}
}

// StopIdling ends all current and future pauses. It must be called when Raft starts to shut down,
// because Raft keeps sending heartbeats to a follower until the request in flight has returned.
func (i *idler) StopIdling() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.stopped = true
	i.wakeLocked()
}

// WatchLog returns a view of log whose writes resume paused replication. Replication pauses only if
// Raft writes through this view.
func (i *idler) WatchLog(log raftlog.LogStore) raftlog.LogStore { return watchedLog{log, i} }

type watchedLog struct {
	raftlog.LogStore
	idler *idler
}

func (w watchedLog) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

func (w watchedLog) StoreLogs(ls []*raft.Log) error {
	if err := w.LogStore.StoreLogs(ls); err != nil || len(ls) == 0 {
		return err
	}
	w.idler.mu.Lock()
	defer w.idler.mu.Unlock()
	w.idler.last = ls[len(ls)-1].Index
	w.idler.wakeLocked()
	return nil
}

func (i *idler) isStopped() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.stopped
}

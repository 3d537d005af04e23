// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// maxAbsentPause is the longest time for which a failure is withheld.
	maxAbsentPause     = time.Minute
	absentPollInterval = 100 * time.Millisecond
)

// followerWatch holds TransportConfig.FollowerState.
type followerWatch struct {
	state func(id string, term uint64) (isFollower, isDown bool)
}

// has reports whether this node still replicates to id in term.
func (w *followerWatch) has(id raft.ServerID, term uint64) bool {
	isFollower, _ := w.state(string(id), term)
	return isFollower
}

// awaitReturn blocks for as long as the follower of a failed request is down, and reports whether the
// request should then be sent once more.
//
// Workaround: after each failed request, hashicorp/raft 1.7.3 doubles its delay before the next one, up
// to 10.24 s, and nothing ends that delay. A follower that was down for ten seconds would wait up to ten
// more for its first entries, and be unready meanwhile. The pause keeps Raft's count of failures low.
// Heartbeats have their own goroutine and are not affected.
//
// Cost: after some minutes of absence, the delay still reaches its maximum, but a returning
// follower then meets it only one time in seven. Test: TestRestartedFollowerIsReadyAtOnce. The
// workaround can be removed when a successful heartbeat ends Raft's delay.
func (t Transport) awaitReturn(id raft.ServerID, m *raft.AppendEntriesRequest) (resend bool) {
	if isHeartbeat(m) {
		return false
	}
	wasDown := false
	for start := time.Now(); time.Since(start) < maxAbsentPause; time.Sleep(absentPollInterval) {
		isFollower, isDown := t.followers.state(string(id), m.Term)
		if !isFollower || !isDown {
			return isFollower && wasDown && t.isInLog(m)
		}
		wasDown = true
	}
	return false
}

// isInLog reports whether Raft could still build m. Otherwise the follower needs a snapshot, because the
// files to which its entries refer, such as those of an import, may have been deleted with them.
func (t Transport) isInLog(m *raft.AppendEntriesRequest) bool {
	first, err := t.log.FirstIndex()
	return err == nil && first > 0 && first <= max(m.PrevLogEntry, 1)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestOnlyRedundantHeartbeatsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := heartbeatFilter{maxAge: time.Second}
		heartbeat, entries := &raft.AppendEntriesRequest{Term: 2}, &raft.AppendEntriesRequest{Term: 2, Entries: []*raft.Log{{}}}
		// wait returns how long a heartbeat waits after an accepted request, if event follows that.
		wait := func(event func()) time.Duration {
			start := time.Now()
			f.observe("a", entries, start, true)
			time.AfterFunc(100*time.Millisecond, event)
			require.True(t, f.awaitNeed("a", heartbeat))
			return time.Since(start)
		}
		f.observe("a", entries, time.Now(), true)
		require.False(t, f.awaitNeed("a", entries))
		require.False(t, f.awaitNeed("b", heartbeat))
		require.False(t, f.awaitNeed("a", &raft.AppendEntriesRequest{Term: 3}))

		require.Equal(t, 1100*time.Millisecond, wait(func() { f.observe("a", entries, time.Now(), true) }))
		f.observe("a", heartbeat, time.Now(), true)
		require.False(t, f.awaitNeed("a", heartbeat), "replication has stalled")

		require.Equal(t, time.Second, wait(func() { f.observe("a", &raft.AppendEntriesRequest{Term: 1}, time.Now(), false) }))
		require.Equal(t, 100*time.Millisecond, wait(func() { f.observe("a", entries, time.Now(), false) }))
		require.Equal(t, 100*time.Millisecond, wait(f.stop))
		f.observe("a", entries, time.Now(), true)
		require.False(t, f.awaitNeed("a", heartbeat))
	})
}

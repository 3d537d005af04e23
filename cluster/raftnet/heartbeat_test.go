// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestOnlyRedundantHeartbeatsAreOmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := heartbeatFilter{maxAge: time.Second}
		heartbeat, entries := &raft.AppendEntriesRequest{Term: 2}, &raft.AppendEntriesRequest{Term: 2, Entries: []*raft.Log{{}}}
		f.observe("a", entries, time.Now(), true)
		require.True(t, f.isRedundant("a", heartbeat))
		require.False(t, f.isRedundant("a", entries))
		require.False(t, f.isRedundant("b", heartbeat))
		require.False(t, f.isRedundant("a", &raft.AppendEntriesRequest{Term: 3}))

		time.Sleep(time.Second)
		f.observe("a", heartbeat, time.Now(), true)
		require.False(t, f.isRedundant("a", heartbeat), "replication has stalled")

		f.observe("a", entries, time.Now(), true)
		f.observe("a", entries, time.Now(), false)
		require.False(t, f.isRedundant("a", heartbeat))
	})
}

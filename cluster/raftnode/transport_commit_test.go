// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestCommitRelay(t *testing.T) {
	appendEntry := func(term, index uint64) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{
			RPCHeader: from("a"), Term: term, PrevLogEntry: index - 1, PrevLogTerm: 2, LeaderCommitIndex: 9,
			Entries: []*raft.Log{{Index: index, Term: term}},
		}
	}
	commit := func(index uint64) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{RPCHeader: from("a"), Term: 3, PrevLogEntry: index, PrevLogTerm: 3, LeaderCommitIndex: index}
	}
	c := newCommitRelay()
	c.observe(appendEntry(3, 10))
	c.learn(4, 11)
	require.Nil(t, c.request(), "the leader of term 4 may have replaced the entry")

	c.learn(3, 11)
	require.Equal(t, commit(10), c.request(), "the log is only known to match up to the leader's last request")
	require.Nil(t, c.request())

	<-c.due
	c.observe(appendEntry(3, 11))
	require.Len(t, c.due, 1)
	c.observe(&raft.AppendEntriesRequest{RPCHeader: from("a"), Term: 3})
	require.Equal(t, commit(11), c.request(), "the entry may arrive after the read index")

	c.observe(appendEntry(3, 12))
	require.EqualValues(t, 11, c.request().LeaderCommitIndex, "entry 12 is not committed")
}

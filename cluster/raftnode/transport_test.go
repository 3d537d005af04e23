// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// The transport has no network, so any request would panic.
func TestNoRequestStartsDuringShutdown(t *testing.T) {
	transport := Transport{idler: &idler{}, heartbeats: &heartbeatFilter{}}
	transport.StopIdling()
	for _, request := range []raft.AppendEntriesRequest{{Term: 2}, {Term: 2, PrevLogEntry: 1, Entries: []*raft.Log{{Index: 2}}}} {
		err := transport.AppendEntries("n2", "n2:9190", &request, &raft.AppendEntriesResponse{})
		require.ErrorIs(t, err, raft.ErrTransportShutdown)
	}
}

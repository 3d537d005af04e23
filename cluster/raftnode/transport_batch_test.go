// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestFollowerWithDivergentLogGetsSingleEntries(t *testing.T) {
	limits := &batchLimits{target: time.Second, bytes: map[raft.ServerID]int{}}
	send := func(id raft.ServerID) (entries int) {
		var request raft.AppendEntriesRequest
		for range 100 {
			request.Entries = append(request.Entries, &raft.Log{Data: make([]byte, 1000)})
		}
		size, full, err := Transport{}.loadBatch(&request, limits.get(id))
		require.NoError(t, err)
		limits.observe(id, size, full, 100*time.Millisecond, nil)
		return len(request.Entries)
	}
	for range 3 {
		limits.rejected("former leader")
		require.Equal(t, 100, send("other"))
		require.Equal(t, 1, send("former leader"))
	}
	require.Equal(t, 100, send("former leader"))
}

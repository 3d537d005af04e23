// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

type memoryLog struct{ *raft.InmemStore }

func (memoryLog) IsMonotonic() bool { return true }

func TestMeanBytesFollowsRecentEntries(t *testing.T) {
	const trailing = 10
	var last uint64
	g := newGuard(memoryLog{raft.NewInmemStore()}, Options{Metrics: testMetrics(), KeepFrom: func() uint64 { return last }})
	defer g.Close()
	writeAndCompact := func(entries, size int) {
		for range entries {
			last++
			require.NoError(t, g.StoreLog(&raft.Log{Index: last, Data: make([]byte, size)}))
		}
		require.NoError(t, g.DeleteRange(1, last-trailing))
	}
	writeAndCompact(10_000, 10)
	writeAndCompact(10*trailing, 1000)
	mean, ok := (&Stores{guard: g}).MeanBytes()
	require.True(t, ok)
	require.InEpsilon(t, 1000, mean, 0.1)
}

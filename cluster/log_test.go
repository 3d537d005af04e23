// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// markSent records that the named remote-write endpoint has received the log up to index.
func (n *testNode) markSent(name string, index uint64) {
	n.t.Helper()
	_, err := n.Propose(n.t.Context(), entry.EncodeShipped(entry.Shipped{Positions: map[string]uint64{name: index}}))
	require.NoError(n.t, err)
}

// growLog writes several rounds of samples with a snapshot after each, so that Raft truncates as
// much of the log as it may.
func (n *testNode) growLog() {
	n.t.Helper()
	for round := range 4 {
		n.writeMany(round*400, round*400+400)
		require.NoError(n.t, n.Snapshot(n.t.Context()))
	}
}

func TestLogIsKeptForRemoteWrite(t *testing.T) {
	simulate(t, func(t *sim) {
		cfg := cluster.Config{NodeID: "a", TrailingLogBytes: 1, SnapshotEntries: 1 << 40, LogSegmentBytes: 64 << 10}
		n := startNode(t, cfg)
		n.waitReady()
		first := n.mustWrite(5000)
		n.markSent("sink", first)
		n.growLog()
		b, err := n.AppliedEntry(first + 2)
		require.NoError(t, err)
		require.True(t, entry.KindOf(b) == entry.KindAppend)

		n.markSent("sink", first+1000)
		n.growLog()
		_, err = n.AppliedEntry(first + 2)
		require.ErrorIs(t, err, cluster.ErrCompacted)
		b, err = n.AppliedEntry(first + 1001)
		require.NoError(t, err)
		require.NotNil(t, b)
		require.LessOrEqual(t, n.FirstLogIndex(), first+1001)

		last, _ := n.fsm.Applied()
		_, err = n.AppliedEntry(last + 1)
		require.ErrorContains(t, err, "not applied")
	})
}

func TestLogForRemoteWriteIsBounded(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{
			NodeID: "a", TrailingLogBytes: 1, SnapshotEntries: 1 << 40, LogSegmentBytes: 64 << 10, UnshippedLogBytes: 64 << 10,
		})
		n.waitReady()
		first := n.mustWrite(5000)
		n.markSent("sink", first)
		n.growLog()
		_, err := n.AppliedEntry(first + 2)
		require.ErrorIs(t, err, cluster.ErrCompacted)
	})
}

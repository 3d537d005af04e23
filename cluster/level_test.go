// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/digest"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// New kinds of entries are rejected while a member runs an old version, and accepted after its
// upgrade. From then on, the old version can neither restart nor join.
func TestLevels(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startClusterAt(t, func(i int) uint32 { return []uint32{0, 0, 1}[i] })
		old := nodes[2]
		leader, _ := leaderOf(t, nodes)
		leader.mustWrite(0)
		require.Eventually(t, func() bool { return nodes[0].fsm.Settings().MinVersion == 1 }, 60*time.Second, 20*time.Millisecond)
		for _, n := range nodes {
			_, err := n.Digest(t.Context(), everything)
			require.ErrorIs(t, err, cluster.ErrLevel)
			require.ErrorContains(t, err, "needs format level 2, the cluster is at 1: node n2 (version v1) supports level 1 and must be upgraded")
		}
		require.NoError(t, old.fsm.Err())

		old.stop()
		old.level = 0
		old.start()
		old.waitReady()
		leader.transfer("") // A new leader checks the levels immediately.
		require.Eventually(t, func() bool { return old.fsm.Settings().MinVersion == entry.Level }, 60*time.Second, 20*time.Millisecond)
		require.Equal(t, digest.Equal, leader.digestOfAll(everything).Result)
		require.NoError(t, old.Snapshot(t.Context()))
		old.stop()

		// After a downgrade, the node cannot open its snapshot.
		s, err := snapshots.Open(old.cfg.Dir, old.cfg.Logger)
		require.NoError(t, err)
		from, ok := s.Latest()
		require.True(t, ok)
		_, err = fsm.Open(fsm.Options{Dir: old.cfg.Dir, Level: 1}, from)
		require.ErrorIs(t, err, entry.ErrNewer)

		// A new node with the old version is not added.
		late := cluster.Config{NodeID: "late", BootstrapExpect: 3, Peers: []string{leader.Address()}}
		n := startNodeAt(t, late, 1)
		require.Never(t, func() bool { return len(leader.Nodes(t.Context())) > 3 }, 3*time.Second, 100*time.Millisecond)
		require.Error(t, n.Ready())
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/recovery"
)

// openSurvivor inspects the node's data directory, as "deucalion recover" does before it asks for
// confirmation.
func openSurvivor(t testing.TB, n *testNode) *recovery.DataDir {
	t.Helper()
	r, err := recovery.Open(n.cfg.Dir, n.cfg.Logger)
	require.NoError(t, err)
	t.Cleanup(func() { _ = r.Close() })
	return r
}

// recoverNode turns n into a single-node cluster by forced recovery.
func recoverNode(t testing.TB, n *testNode) (aside string) {
	t.Helper()
	r := openSurvivor(t, n)
	require.Empty(t, r.Problems)
	require.NoError(t, r.Replay(t.Context()))
	aside, err := r.Recover(t.Context())
	require.NoError(t, err)
	require.NoError(t, r.Close())
	return aside
}

// All nodes crash, and only one disk survives, with some samples only in its log. Forced recovery
// makes it a single-node cluster. The other two nodes then return with their data and would be a
// quorum of the old cluster. They must neither take the node back nor form a second cluster. After
// being wiped, they join the new one.
func TestForcedRecovery(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, shortRecovery)
		nodes[0].writeMany(0, 20)
		require.NoError(t, nodes[2].Snapshot(t.Context()))
		nodes[1].writeMany(20, 40)
		nodes[2].waitCount(40)
		old := nodes[2].ClusterID()
		for _, n := range nodes {
			n.crash()
		}
		left, others := nodes[2], nodes[:2]

		r := openSurvivor(t, left)
		require.Equal(t, "n2", r.NodeID)
		require.Equal(t, []string{"n0", "n1", "n2"}, r.Voters)
		require.Equal(t, []string{"n0", "n1"}, r.Others())
		require.Greater(t, r.Index, r.Snapshot)
		require.NotZero(t, r.Snapshot)
		require.NotZero(t, r.Written)
		require.NoError(t, r.Replay(t.Context()))
		require.Equal(t, int64(1_000_039), r.Newest)
		require.NoError(t, r.Close()) // The operator declines, so nothing changes.
		aside := recoverNode(t, left)
		require.DirExists(t, filepath.Join(aside, "raft", "wal"))
		require.DirExists(t, filepath.Join(aside, "snapshots-raft"))

		left.restart(nodes)
		left.waitReady()
		require.Equal(t, 40, left.count())
		require.Len(t, left.Reporter.PollMembers(t.Context()), 1)
		left.writeMany(40, 50)
		require.NotEqual(t, old, left.ClusterID())

		for _, n := range others {
			n.restart(nodes)
		}
		for _, n := range others {
			n.eventually("the node reports why it cannot join", func() bool {
				err := n.Ready()
				require.Error(t, err)
				return strings.Contains(err.Error(), "move its data directory aside")
			})
		}
		require.Never(t, func() bool { // Wait for several election timeouts.
			_, a := others[0].Roster.Leader()
			_, b := others[1].Roster.Leader()
			return a || b
		}, 3*electionTimeout, 20*time.Millisecond)
		left.writeMany(50, 60)

		for _, n := range others {
			n.stop()
			n.wipe()
			n.restart(nodes)
			left.waitVoter(n.ID())
			n.waitReady()
			n.waitCount(60)
		}
		requireEqualData(t, left, 3)
	})
}

// If the surviving node's log is corrupt too, forced recovery keeps the readable part and reports
// the rest.
func TestForcedRecoveryWithCorruptLog(t *testing.T) {
	for kind, file := range map[string]string{raftlog.WAL: "raft/wal/*.wal", raftlog.BoltDB: "raft/log.db"} {
		t.Run(kind, func(t *testing.T) {
			simulate(t, func(t *sim) {
				n := startNode(t, cluster.Config{NodeID: "n", LogStore: kind})
				n.waitReady()
				n.writeMany(0, 20)
				require.NoError(t, n.Snapshot(t.Context()))
				for i := range 200 {
					n.mustWrite(20 + i)
				}
				n.crash()
				// A single flip may hit a checksum that is never verified.
				for _, place := range []float64{0.7, 0.72, 0.74} {
					n.flip(file, place)
				}
				r := openSurvivor(t, n)
				require.NotEmpty(t, r.Problems)
				require.NoError(t, r.Replay(t.Context()))
				_, err := r.Recover(t.Context())
				require.NoError(t, err)
				require.NoError(t, r.Close())

				n.start()
				n.waitReady()
				had := n.count()
				require.GreaterOrEqual(t, had, 20)
				require.Less(t, had, 220)
				n.mustWrite(500)
				n.stop()
				n.start()
				n.waitReady()
				require.Equal(t, had+1, n.count())
			})
		})
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const shortWait = time.Second // For Config.RecoveryWait.

func shortRecovery(c *cluster.Config) { c.RecoveryWait = shortWait }

// restart starts a stopped node with the running nodes as its peers.
func (n *testNode) restart(nodes []*testNode) {
	n.t.Helper()
	n.cfg.Peers = nil
	for _, m := range nodes {
		if m != n && !m.down {
			n.cfg.Peers = append(n.cfg.Peers, m.Roster.Address())
		}
	}
	n.start()
}

// waitRecovered waits until n votes again.
func (n *testNode) waitRecovered() {
	n.t.Helper()
	require.Eventually(n.t, func() bool { return n.metric("deucalion_cluster_recovering") == 0 }, 30*time.Second, 20*time.Millisecond, "node %s", n.ID())
}

func (n *testNode) recovering() string {
	for _, s := range n.Reporter.PollMembers(n.t.Context()) {
		if s.ID == n.ID() {
			return s.Recovering
		}
	}
	return ""
}

// flip flips one bit in the first file that matches pattern below the data directory. place, from 0
// to 1, selects the position among the file's non-zero bytes.
func (n *testNode) flip(pattern string, place float64) {
	n.t.Helper()
	names, err := filepath.Glob(filepath.Join(n.cfg.Dir, pattern))
	require.NoError(n.t, err)
	require.NotEmpty(n.t, names)
	b, err := os.ReadFile(names[0])
	require.NoError(n.t, err)
	var places []int
	for i, c := range b {
		if c != 0 {
			places = append(places, i)
		}
	}
	// Bbolt does not use the first bytes of its file.
	b[places[2+int(place*float64(len(places)-3))]] ^= 1
	require.NoError(n.t, os.WriteFile(names[0], b, 0o644))
}

// A and B have an acknowledged entry that C lacks. B is wiped while A is down. B and C must not
// elect a leader without A, because the entry would be lost.
func TestRecoveryWipedVoterDoesNotElect(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, shortRecovery)
		a, rest := leaderOf(t, nodes)
		b, c := rest[0], rest[1]
		a.writeMany(0, 20)
		c.waitCount(20)
		c.crash()
		a.writeMany(20, 40)
		b.waitCount(40)
		a.crash()
		b.crash()
		b.wipe()
		c.restart(nodes)
		b.restart(nodes)
		require.Never(t, func() bool {
			_, ok := c.Roster.Leader()
			return ok || b.Ready() == nil
		}, 6*electionTimeout, 20*time.Millisecond, "a leader was elected that lacks acknowledged writes")
		require.NotEmpty(t, b.recovering())
		require.Equal(t, 1.0, b.metric("deucalion_cluster_recovering"))

		a.restart(nodes)
		for _, n := range nodes {
			n.waitReady()
			n.waitCount(40)
		}
		b.waitRecovered()
		require.Empty(t, b.recovering())
		// B's vote counts again.
		a.crash()
		b.mustWrite(40)
		a.restart(nodes)
		a.waitReady()
	})
}

// A wiped voter rejoins while the other two nodes keep the quorum. If it crashes before its
// recovery is complete, it is still recovering after the restart.
func TestRecoverySurvivesRestart(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) { c.RecoveryWait = time.Hour })
		leader, rest := leaderOf(t, nodes)
		leader.writeMany(0, 20)
		rest[0].crash()
		rest[0].wipe()
		rest[0].restart(nodes)
		rest[0].waitReady()
		rest[0].waitCount(20)
		require.Equal(t, "the data directory was empty", rest[0].recovering())
		rest[0].crash()
		rest[0].cfg.RecoveryWait = shortWait
		rest[0].restart(nodes)
		require.NotEmpty(t, rest[0].recovering())
		rest[0].waitReady()
		rest[0].waitRecovered()
		rest[0].crash()
		rest[0].restart(nodes)
		require.Empty(t, rest[0].recovering())
		rest[0].waitReady()
	})
}

// Two of three nodes are wiped, so there is no way to know whether the third has every acknowledged
// write. An operator accepts the possible loss by deleting a marker file.
func TestRecoveryOfAMajority(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, shortRecovery)
		nodes[0].writeMany(0, 20)
		nodes[2].waitCount(20)
		for _, n := range nodes {
			n.crash()
		}
		for _, n := range nodes[:2] {
			n.wipe()
		}
		for i := range nodes {
			nodes[2-i].restart(nodes)
		}
		require.Never(t, func() bool { _, ok := nodes[2].Roster.Leader(); return ok }, 3*electionTimeout, 20*time.Millisecond)
		nodes[0].crash()
		require.NoError(t, os.Remove(filepath.Join(nodes[0].cfg.Dir, "raft", "recovering")))
		nodes[0].restart(nodes)
		for _, n := range nodes {
			n.waitReady()
			n.waitCount(20)
			n.waitRecovered()
		}
	})
}

// With EphemeralDir, the data of two wiped nodes cannot come back, so the third becomes the leader.
// It does so only after it has seen that both are empty.
func TestRecoveryOfAMajorityWithEphemeralDir(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) { c.RecoveryWait, c.EphemeralDir = shortWait, true })
		nodes[0].writeMany(0, 20)
		nodes[2].waitCount(20)
		for _, n := range nodes {
			n.crash()
		}
		nodes[0].wipe()
		nodes[1].wipe()
		nodes[2].restart(nodes)
		nodes[0].restart(nodes)
		require.Never(t, func() bool { _, ok := nodes[2].Roster.Leader(); return ok }, 20*time.Second, 100*time.Millisecond, "a leader was elected although the second node might still have its data")
		nodes[1].restart(nodes)
		for _, n := range nodes {
			n.waitReady()
			n.waitCount(20)
			n.waitRecovered()
		}
		nodes[0].mustWrite(20)
	})
}

// In a two-node cluster, the other voter has every committed entry, so it may be elected. The wiped
// one may not.
func TestRecoveryInAClusterOfTwo(t *testing.T) {
	simulate(t, func(t *sim) {
		a := startNode(t, cluster.Config{NodeID: "a", RecoveryWait: shortWait})
		a.waitReady()
		a.writeMany(0, 20)
		b := startNode(t, cluster.Config{NodeID: "b", Peers: []string{a.Roster.Address()}, RecoveryWait: shortWait})
		nodes := []*testNode{a, b}
		require.Eventually(t, func() bool {
			for _, s := range a.Reporter.PollMembers(t.Context()) {
				if s.ID == "b" {
					return s.Voter
				}
			}
			return false
		}, 60*time.Second, 20*time.Millisecond)
		b.mustWrite(20)
		a.crash()
		b.crash()
		b.wipe()
		a.restart(nodes)
		b.restart(nodes)
		b.waitReady()
		b.waitCount(21)
		b.waitRecovered()
		b.mustWrite(21)
	})
}

// The bootstrap completes even if nodes crash repeatedly during it, whichever reservations they had
// granted.
func TestRecoveryFormingUnderKills(t *testing.T) {
	simulate(t, func(t *sim) {
		rounds := 6
		if testing.Short() {
			rounds = 2
		}
		for round, seed := range testseed.List(t, rounds) {
			rng := rand.New(rand.NewPCG(seed, 0))
			var nodes []*testNode
			for i := range 3 {
				cfg := cluster.Config{NodeID: fmt.Sprintf("n%d", i), BootstrapExpect: 3, RecoveryWait: shortWait}
				for _, n := range nodes {
					cfg.Peers = append(cfg.Peers, n.Roster.Address())
				}
				nodes = append(nodes, startNode(t, cfg))
			}
			for range 3 {
				// Crash at a random point of the bootstrap.
				time.Sleep(time.Duration(rng.IntN(500)) * time.Millisecond)
				for _, i := range rng.Perm(3)[:1+rng.IntN(3)] {
					nodes[i].crash()
				}
				for _, n := range nodes {
					if n.down {
						n.restart(nodes)
					}
				}
			}
			for i, n := range nodes {
				n.waitReady()
				n.mustWrite(i)
				n.waitRecovered()
			}
			for _, n := range nodes {
				n.stop()
			}
			t.Logf("round %d", round)
		}
	})
}

// The bootstrapping node dies after all others have granted its reservation. They remember the
// reservation and form the cluster when a node with its ID appears.
func TestReservationOutlivesBootstrapper(t *testing.T) {
	simulate(t, func(t *sim) {
		group := []string{"n0", "n1", "n2"}
		var nodes []*testNode
		for _, id := range group[1:] {
			cfg := cluster.Config{NodeID: id, BootstrapExpect: 3, RecoveryWait: shortWait}
			for _, n := range nodes {
				cfg.Peers = append(cfg.Peers, n.Roster.Address())
			}
			n := startNode(t, cfg)
			nodes = append(nodes, n)
			require.NotEmpty(t, n.recovering())
			require.NoError(t, n.Reserve("n0", group, false))
			require.NotEmpty(t, n.recovering(), "the node must not vote yet, because others may still reject the reservation")
			require.NoError(t, n.Reserve("n0", group, true))
			require.Empty(t, n.recovering())
			n.crash()
		}
		for _, n := range nodes {
			n.restart(nodes)
			require.Empty(t, n.recovering(), "the reservation must survive a restart")
		}
		nodes = append(nodes, startNode(t, cluster.Config{
			NodeID: "n0", BootstrapExpect: 3, RecoveryWait: shortWait,
			Peers: []string{nodes[0].Roster.Address(), nodes[1].Roster.Address()},
		}))
		for i, n := range nodes {
			n.waitReady()
			n.mustWrite(i)
			n.waitRecovered()
		}
	})
}

// Corrupt Raft state on one of three nodes is restored from the others.
func TestRepairFromOtherNodes(t *testing.T) {
	for _, c := range []struct {
		kind, file string
		place      float64
		aside      string
	}{
		{raftlog.WAL, "raft/wal/0*.wal", 0.3, "raft/wal.damaged-*"},
		{raftlog.WAL, "raft/wal/wal-meta.db", 0, "raft/wal.damaged-*"},
		{raftlog.WAL, "raft/stable.db", 0, "raft/stable.db.damaged-*"},
		{raftlog.BoltDB, "raft/log.db", 0, "raft/log.db.damaged-*"},
	} {
		t.Run(c.kind+" "+c.file, func(t *testing.T) {
			simulate(t, func(t *sim) {
				nodes := startCluster(t, func(cfg *cluster.Config) { cfg.LogStore, cfg.RecoveryWait = c.kind, shortWait })
				_, rest := leaderOf(t, nodes)
				n := rest[0]
				n.writeMany(0, 60)
				want := 60
				if c.place > 0 { // Give the node a snapshot to start from.
					require.NoError(t, n.Snapshot(t.Context()))
					n.writeMany(60, 120)
					want = 120
				}
				n.waitCount(want)
				n.crash()
				n.flip(c.file, c.place)
				if c.place > 0 {
					// A single flip may hit a byte that is never read.
					for _, place := range []float64{0.9, 0.92, 0.94, 0.96} {
						n.flip(c.file, place)
					}
				}
				n.restart(nodes)
				n.waitReady()
				n.waitCount(want)
				require.Equal(t, 1.0, n.metric("deucalion_cluster_heals_total"))
				aside, err := filepath.Glob(filepath.Join(n.cfg.Dir, c.aside))
				require.NoError(t, err)
				require.Len(t, aside, 1)
				n.waitRecovered()
				n.mustWrite(500)
				n.crash()
				n.restart(nodes)
				n.waitReady()
				n.waitCount(want + 1)
				require.Zero(t, n.metric("deucalion_cluster_heals_total"))
			})
		})
	}
}

// A single-node cluster has no other copy, so it reports the corruption and leaves its files
// untouched.
func TestNoRepairOnSingleNode(t *testing.T) {
	for _, file := range []string{"raft/wal/wal-meta.db", "raft/stable.db", "raft/wal/0*.wal"} {
		t.Run(file, func(t *testing.T) {
			simulate(t, func(t *sim) {
				n := startNode(t, cluster.Config{Peers: nil})
				n.waitReady()
				n.writeMany(0, 20)
				n.crash()
				n.flip(file, 0.02)
				s, err := snapshotstore.Open(n.cfg.Dir, n.cfg.Logger)
				require.NoError(t, err)
				f, err := fsm.Open(fsm.Options{Dir: n.cfg.Dir}, "")
				require.NoError(t, err)
				defer f.Close()
				n.cfg.Registerer = prometheus.NewRegistry()
				_, err = cluster.Open(n.cfg, f, s)
				require.ErrorIs(t, err, durable.ErrCorrupt)
				require.ErrorContains(t, err, filepath.Join(n.cfg.Dir, "raft"))
				require.ErrorContains(t, err, "backup")
				aside, err := filepath.Glob(filepath.Join(n.cfg.Dir, "raft", "*.damaged*"))
				require.NoError(t, err)
				require.Empty(t, aside)
			})
		})
	}
}

// The leadership is never transferred to a recovering node.
func TestRecoveryGetsNoLeadership(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) { c.RecoveryWait = time.Hour })
		leader, rest := leaderOf(t, nodes)
		leader.writeMany(0, 5)
		rest[0].crash()
		rest[0].wipe()
		rest[0].restart(nodes)
		rest[0].waitReady()
		err := rest[1].Failover.TransferLeadership(t.Context(), rest[0].ID())
		require.ErrorIs(t, err, cluster.ErrRejected)
		require.ErrorContains(t, err, "cannot vote: the data directory was empty")
		for range 2 {
			l, _ := leaderOf(t, nodes)
			l.transfer("")
			id, _ := l.Roster.Leader()
			require.NotEqual(t, rest[0].ID(), id)
		}
	})
}

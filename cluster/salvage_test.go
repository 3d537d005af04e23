// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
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
)

func (n *testNode) glob(pattern string) []string {
	names, err := filepath.Glob(filepath.Join(n.cfg.Dir, pattern))
	require.NoError(n.t, err)
	return names
}

// fillSnapshots writes 40 samples. The two snapshots have 20 and 30 of them in their memtable
// files.
func fillSnapshots(t *sim, nodes ...*testNode) {
	for i := range 4 {
		nodes[0].writeMany(10*i, 10*i+10)
		for _, n := range nodes {
			if n.waitCount(10*i + 10); i < 3 {
				require.NoError(t, n.Snapshot(t.Context()))
			}
		}
	}
}

// loseMemtables crashes the node, empties the memtable files, and compacts the log up to the older
// snapshot.
func (n *testNode) loseMemtables() {
	n.crash()
	store, err := snapshotstore.Open(n.cfg.Dir, n.cfg.Logger)
	require.NoError(n.t, err)
	log, err := raftlog.Open(raftlog.Options{
		Dir: filepath.Join(n.cfg.Dir, "raft"), Kind: n.cfg.LogStore, SegmentBytes: 64 << 10, KeepFrom: store.Oldest,
		Snapshot: store.Oldest, Applied: store.Oldest, Logger: n.cfg.Logger, Metrics: raftlog.NewMetrics(nil), OnFatal: func(error) {},
	})
	require.NoError(n.t, err)
	require.NoError(n.t, log.Log.DeleteRange(1, store.Oldest()))
	require.NoError(n.t, log.Close())
	names := n.glob("snapshots-raft/*/data/blocks/*/memtable")
	require.Len(n.t, names, 2)
	for _, name := range names {
		require.NoError(n.t, os.Truncate(name, 0))
	}
}

func TestBothSnapshotsLostOnOneNode(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) { shortRecovery(c); c.LogStore = raftlog.WAL })
		fillSnapshots(t, nodes...)
		nodes[2].loseMemtables()
		nodes[2].restart(nodes)
		nodes[2].waitRecovered()
		nodes[2].waitCount(40)
		nodes[2].crash()
		nodes[2].restart(nodes)
		require.NoError(t, nodes[2].Recovering())
		nodes[2].waitCount(40)
	})
}

// requireWaiting restarts all nodes, which must not form a cluster.
func requireWaiting(t *sim, nodes []*testNode) {
	for _, n := range nodes {
		n.cfg.Peers = []string{nodes[0].Roster.Address(), nodes[1].Roster.Address()}
		n.start()
	}
	time.Sleep(10 * time.Second) // Simulated time.
	for _, n := range nodes {
		require.ErrorContains(t, n.Ready(), "deucalion recover "+n.cfg.Dir)
		n.crash()
	}
}

func TestBothSnapshotsLostOnAllNodes(t *testing.T) {
	for _, kind := range []string{raftlog.WAL, raftlog.BoltDB} {
		t.Run(kind, func(t *testing.T) {
			simulate(t, func(t *sim) {
				nodes := startCluster(t, func(c *cluster.Config) { shortRecovery(c); c.LogStore = kind })
				fillSnapshots(t, nodes...)
				for _, n := range nodes {
					n.loseMemtables()
				}
				left := nodes[0]
				require.NoError(t, os.Mkdir(filepath.Join(left.cfg.Dir, "snapshots-raft", "1-1-1.damaged"), 0o755))
				for range 4 {
					requireWaiting(t, nodes)
					// This makes the next start quarantine the empty log too.
					require.NoError(t, snapshotstore.DropAfter(left.cfg.Dir, 1000))
				}
				require.Len(t, left.glob("snapshots-raft/*.damaged"), 3)
				recoverNode(t, left)
				left.restart(nodes)
				left.waitReady()
				require.Equal(t, 20, left.count())
				left.writeMany(40, 50)
				for _, n := range nodes[1:] {
					n.wipe()
					n.restart(nodes)
					left.waitVoter(n.ID())
					n.waitReady()
					n.waitCount(30)
				}
				requireEqualData(t, left, 3)
			})
		})
	}
}

// Without their Raft directories, only the corrupt snapshots distinguish the nodes from new ones.
func TestCorruptNodesFormNoEmptyCluster(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) { c.LogStore = raftlog.WAL })
		fillSnapshots(t, nodes...)
		for _, n := range nodes {
			n.loseMemtables()
			require.NoError(t, os.RemoveAll(filepath.Join(n.cfg.Dir, "raft")))
		}
		requireWaiting(t, nodes)
		requireWaiting(t, nodes)
	})
}

func TestCorruptSingleNodeNeverStartsEmpty(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{LogStore: raftlog.WAL})
		n.waitReady()
		fillSnapshots(t, n)
		n.loseMemtables()
		require.NoError(t, os.RemoveAll(filepath.Join(n.cfg.Dir, "raft")))
		for range 3 {
			s, err := snapshotstore.Open(n.cfg.Dir, n.cfg.Logger)
			require.NoError(t, err)
			f, err := fsm.Open(fsm.Options{Dir: n.cfg.Dir}, "")
			require.NoError(t, err)
			n.cfg.Registerer = prometheus.NewRegistry()
			_, err = cluster.Open(n.cfg, f, s)
			require.ErrorContains(t, err, "deucalion recover")
			require.NoError(t, f.Close())
		}
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"errors"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// tinyDisk makes the small blocks of a test worth reclaiming.
func tinyDisk(c *cluster.Config) {
	c.Hooks.Room = func(string) (free, total int64, err error) { return 1 << 30, 1 << 20, nil }
}

// hasBlock reports whether an import or a Raft snapshot in the data directory dir links to a block.
func hasBlock(dir, id string) bool {
	inImports, _ := filepath.Glob(filepath.Join(dir, "imports", "*", id))
	inSnapshots, _ := filepath.Glob(filepath.Join(dir, "snapshots-raft", "*", "data", "blocks", id))
	return len(inImports)+len(inSnapshots) > 0
}

// importDuplicate imports 500 series, and returns the ID of their block. One sample exists already,
// so a cleanup rewrites the block. The import is the last log entry.
func (n *testNode) importDuplicate() string {
	n.mustWrite(0)
	return n.mustImport(blockOf(n.t, 0, 500)).Blocks[0].ULID
}

// Without any further log entry, the leader and the follower free a replaced block. The node that has
// missed the import catches up although its files are gone.
func TestIdleNodesFreeReplacedBlocks(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, tinyDisk)
		leader, rest := leaderOf(t, nodes)
		up, down := []*testNode{leader, rest[0]}, rest[1]
		down.crash()
		time.Sleep(10 * time.Second)
		block := leader.importDuplicate()
		for _, n := range up {
			require.NoError(t, n.Snapshot(t.Context()))
			require.NoError(t, n.fsm.Storage().Clean(t.Context()))
		}
		time.Sleep(30 * time.Second)
		for _, n := range up {
			require.False(t, hasBlock(n.cfg.Dir, block))
			require.Zero(t, n.metric("deucalion_disk_pinned_bytes"))
			require.Equal(t, 3.0, n.metric("deucalion_raft_snapshots_total"), "a release takes two snapshots")
		}
		down.start()
		down.waitCount(500)
		for _, n := range nodes {
			n.crash()
			n.start()
			n.waitCount(500)
		}
	})
}

// The members keep an import for a node that has its entry but not its files. If they forget that
// node in a restart, it repairs itself from a snapshot.
func TestNodeThatNeedsAFreedImport(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, tinyDisk)
		leader, rest := leaderOf(t, nodes)
		up, late := []*testNode{leader, rest[0]}, rest[1]
		late.crash()
		time.Sleep(2 * time.Second)
		block := leader.importDuplicate()
		late.cfg.Hooks.Room = fakeDiskSpace(func() int64 { return 0 })
		late.start()
		late.eventually("waiting", func() bool { return late.metric("deucalion_raft_import_waiting") == 1 })
		for _, n := range up {
			require.NoError(t, n.fsm.Storage().Clean(t.Context()))
		}
		time.Sleep(10 * time.Second)
		late.crash()
		for _, n := range up {
			require.True(t, hasBlock(n.cfg.Dir, block))
			n.cfg.ListenAddress = n.ListenAddress()
			n.stop()
			n.start()
			n.waitReady()
		}
		time.Sleep(15 * time.Second)

		var exits atomic.Bool
		late.cfg.OnFatal = func(error) { exits.Store(true) }
		tinyDisk(&late.cfg)
		late.start()
		late.eventually("the node exits for a repair", exits.Load)
		late.stop()
		late.start()
		late.waitCount(500)
	})
}

// The members keep an import for a node that cannot fetch it only while they have enough disk space.
func TestLateNodeDoesNotPinAnImportOnALowDisk(t *testing.T) {
	t.Run("down", func(t *testing.T) { testLateNode(t, true) })
	t.Run("stuck", func(t *testing.T) { testLateNode(t, false) })
}

func testLateNode(t *testing.T, crashes bool) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, rest := leaderOf(t, nodes)
		follower, late := rest[0], rest[1]
		late.crash()
		time.Sleep(2 * time.Second)
		block := leader.importDuplicate()
		late.cfg.MinFree, late.cfg.Hooks.Room = 0, fakeDiskSpace(func() int64 { return 0 })
		late.start()
		late.eventually("waiting", func() bool { return late.metric("deucalion_raft_import_waiting") == 1 })
		require.NoError(t, follower.fsm.Storage().Clean(t.Context()))
		keepsImport := func(freeBytes int64) bool {
			free[follower.ID()].Store(freeBytes)
			time.Sleep(15 * time.Second)
			return hasBlock(follower.cfg.Dir, block)
		}
		require.True(t, keepsImport(minFree-1), "the node is up")
		require.True(t, keepsImport(2*minFree))
		if !crashes {
			require.True(t, keepsImport(minFree-1))
			time.Sleep(time.Minute)
			require.False(t, keepsImport(minFree-1))
			return
		}
		late.crash()
		require.True(t, keepsImport(2*minFree), "there is enough space")
		require.False(t, keepsImport(minFree-1))
	})
}

// A snapshot that fills the disk would stop the node.
func TestReclaimerTakesNoSnapshotThatDoesNotFit(t *testing.T) {
	simulate(t, func(t *sim) {
		var free atomic.Int64
		free.Store(2 * minFree)
		cfg := cluster.Config{NodeID: "n0", MinFree: minFree}
		cfg.Hooks.Room = fakeDiskSpace(free.Load)
		n := startNode(t, cfg)
		n.waitReady()
		require.NoError(t, n.Snapshot(t.Context()))
		block := n.importDuplicate()
		require.NoError(t, n.Snapshot(t.Context()))
		require.NoError(t, n.fsm.Storage().Clean(t.Context()))
		newest, manifest := n.newestSnapshot()

		free.Store(manifest.State.Size - 1)
		time.Sleep(time.Minute)
		require.Equal(t, []string{newest}, n.snapshotDirs())
		require.Positive(t, n.metric("deucalion_disk_reclaim_failures_total"))

		free.Store(minFree / 4)
		n.eventually("the block is freed", func() bool { return !hasBlock(n.cfg.Dir, block) })
	})
}

// Up to 0.4.0, pinned blocks could fill all disks, which then accept no log entry.
func TestFullDisksFreeThemselves(t *testing.T) {
	for name, free := range map[string]int64{"low": minFree - 1, "critical": minFree / 4, "too full to start": 0} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				nodes := startCluster(t, nil) // On a large disk, the block is too small to be reclaimed.
				block := nodes[0].importDuplicate()
				for _, n := range nodes {
					require.NoError(t, n.Snapshot(t.Context()))
					require.NoError(t, n.fsm.Storage().Clean(t.Context()))
					require.NoError(t, n.Snapshot(t.Context()))
				}
				for _, n := range nodes {
					n.cfg.ListenAddress = n.ListenAddress()
					n.crash()
				}
				for _, n := range nodes {
					dir := n.cfg.Dir
					require.True(t, hasBlock(dir, block))
					n.cfg.MinFree = minFree
					n.cfg.Hooks.Room = fakeDiskSpace(func() int64 {
						if hasBlock(dir, block) {
							return free
						}
						return 2 * minFree
					})
					n.start()
				}
				time.Sleep(30 * time.Second)
				nodes[0].mustWrite(500)
				for _, n := range nodes {
					n.waitCount(501)
					require.Zero(t, n.metric("deucalion_disk_reclaim_failures_total"))
				}
			})
		})
	}
}

// Retention is postponed for a limited time if the disk is low only because of pinned blocks.
func TestPinnedBlocksAreNoShortage(t *testing.T) {
	simulate(t, func(t *sim) {
		var free atomic.Int64
		free.Store(2 * minFree)
		cfg := cluster.Config{NodeID: "n0", MinFree: minFree}
		cfg.Hooks.Room = fakeDiskSpace(free.Load)
		cfg.Hooks.Snapshot = func() error { return errors.New("injected failure") }
		n := startNode(t, cfg)
		n.waitReady()
		n.importDuplicate()
		require.NoError(t, n.fsm.Storage().Clean(t.Context()))
		reclaiming := func() bool { return n.Settings.RetentionVotes(t.Context())[0].Report.Reclaiming }

		free.Store(minFree - 1)
		n.waitDisk("low")
		require.False(t, reclaiming(), "the pinned block is too small")
		free.Store(minFree + minFree/10 - 1)
		require.True(t, reclaiming())
		time.Sleep(11 * time.Minute)
		require.False(t, reclaiming())
		require.Positive(t, n.metric("deucalion_disk_reclaim_failures_total"))
	})
}

func TestImportThatDoesNotFitLeavesNoFiles(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		free[nodes[2].ID()].Store(minFree + 1<<10)
		_, err := nodes[0].Import(t.Context(), imports.Options{}, blockOf(t, 0, 30))
		require.ErrorContains(t, err, "node n2: disk is full")
		time.Sleep(time.Second)
		for _, n := range nodes {
			require.NoError(t, n.Ready())
			require.Empty(t, n.importDirs())
			require.Zero(t, durable.Size(filepath.Join(n.cfg.Dir, "live")))
			require.Zero(t, n.DiskBudget().Reserved())
		}
	})
}

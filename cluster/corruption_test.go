// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
)

// put commits one sample of the named series through n.
func (n *testNode) put(name string, at int64, v float64) fsm.Outcome {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	b := n.fsm.NewBatch()
	defer b.Release()
	b.Series(labels.FromStrings("__name__", name))
	b.Add(storage.Sample{T: at, V: v})
	out, err := b.Commit(ctx, n.Requests)
	require.NoError(n.t, err)
	return out
}

// snapshotOfBlocks takes a snapshot in which all samples are in blocks.
func (n *testNode) snapshotOfBlocks() {
	n.t.Helper()
	r, err := n.Requests.Propose(n.t.Context(), entry.EncodeClean(fmt.Sprint("clean-", time.Now().UnixNano(), n.ID())))
	require.NoError(n.t, err)
	// A follower applies the entry only after Propose has returned.
	require.NoError(n.t, n.fsm.Wait(n.t.Context(), r.Index))
	require.NoError(n.t, n.Snapshot(n.t.Context()))
}

// waitBlock waits until n has a block that covers the timestamp.
func (n *testNode) waitBlock(at int64) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		return slices.ContainsFunc(n.fsm.Storage().BlockMetas(), func(m tsdb.BlockMeta) bool { return m.MinTime <= at && at < m.MaxTime })
	}, 30*time.Second, 5*time.Millisecond)
}

// A node reads a corrupt block while it applies an entry, before any scrub has found the
// corruption. It must not apply the entry. It exits, and has the correct data after its restart.
func TestCorruptionFoundDuringApply(t *testing.T) {
	simulate(t, func(t *sim) {
		exited := make(chan string, 3)
		nodes := startCluster(t, func(c *cluster.Config) {
			id := c.NodeID
			c.OnFatal = func(error) { exited <- id }
			c.Settings = func() entry.Settings { return entry.Settings{OutOfOrderWindow: time.Hour} }
		})
		for _, n := range nodes {
			require.Eventually(t, func() bool { return n.fsm.Settings().OutOfOrderWindow > 0 }, 30*time.Second, 5*time.Millisecond)
		}
		leader, rest := leaderOf(t, nodes)
		for round, bad := range []*testNode{rest[0], leader} {
			from := int64(1_000_000 * (round + 1))
			good := nodes[0]
			if good == bad {
				good = nodes[1]
			}
			good.put("m", from, 1)
			index := good.put("m", from+10, 2).Index
			require.NoError(t, bad.fsm.Wait(t.Context(), index))
			bad.snapshotOfBlocks()
			bad.waitBlock(from + 10)
			corruptChunks(t, bad.cfg.Dir)

			late := good.put("m", from+5, 3)
			require.Empty(t, late.Refused)
			select {
			case id := <-exited:
				require.Equal(t, bad.ID(), id)
			case <-time.After(60 * time.Second):
				require.FailNow(t, "the node did not exit to repair the corruption", "%v", bad.Ready())
			}
			require.Error(t, bad.Ready())
			applied, _ := bad.fsm.Applied()
			require.Less(t, applied, late.Index, "the entry that hit the corruption must not count as applied")
			bad.stop()
			bad.restart(nodes)
			bad.waitReady()
			for _, n := range nodes {
				require.NoError(t, n.fsm.Wait(t.Context(), late.Index))
			}
			require.Equal(t, map[fsm.Reason]int{fsm.Duplicate: 1}, bad.put("m", from+5, 4).Refused, "the first write must win")
			requireEqualData(t, bad, 3)
		}
	})
}

// Two of three nodes have diverged, as after a VM snapshot rollback. The repair of the first needs
// a leader, so the second must keep voting until that repair is done. This must hold even if the
// second detects its divergence while the first is checking the health of its peers.
func TestTwoDivergedNodes(t *testing.T) {
	for _, later := range []time.Duration{0, 60 * time.Microsecond, 100 * time.Microsecond, 150 * time.Microsecond} {
		t.Run(later.String(), func(t *testing.T) { testTwoDivergedNodes(t, later) })
	}
}

func testTwoDivergedNodes(t *testing.T, later time.Duration) {
	simulate(t, func(t *sim) {
		exited := make(chan string, 3)
		nodes := startCluster(t, func(c *cluster.Config) {
			id := c.NodeID
			c.OnFatal = func(error) { exited <- id }
		})
		leader, others := leaderOf(t, nodes)
		slices.SortFunc(others, func(a, b *testNode) int { return strings.Compare(b.ID(), a.ID()) })
		index := leader.put("m", 1000, 1).Index
		for _, n := range others {
			require.NoError(t, n.fsm.Wait(t.Context(), index))
			require.NoError(t, snapshotstore.DropAfter(n.cfg.Dir, 0))
		}
		for _, n := range others {
			n.fsm.Diverged()
			time.Sleep(later)
		}
		for range others {
			var id string
			select {
			case id = <-exited:
			case <-time.After(2 * time.Minute):
				require.FailNow(t, "no node exited for a repair", "%v, %v", others[0].Ready(), others[1].Ready())
			}
			n := others[slices.IndexFunc(others, func(n *testNode) bool { return n.ID() == id })]
			n.stop()
			time.Sleep(time.Second)
			require.Empty(t, exited, "both nodes exited at the same time")
			n.restart(nodes)
			n.waitReady()
			leader.put("m", 1001, 2)
		}
		requireEqualData(t, leader, 3)
	})
}

// A failed write is also fatal on a node that is waiting to repair a corrupt block.
func TestFailedWriteAfterCorruption(t *testing.T) {
	simulate(t, func(t *sim) {
		exited := make(chan error, 3)
		nodes := startCluster(t, func(c *cluster.Config) { c.OnFatal = func(err error) { exited <- err } })
		leader, others := leaderOf(t, nodes)
		leader.put("m", 1000, 1)
		index := leader.put("m", 1010, 2).Index
		bad := others[0]
		require.NoError(t, bad.fsm.Wait(t.Context(), index))
		bad.snapshotOfBlocks()
		bad.waitBlock(1010)
		others[1].stop() // Makes the repair wait.
		corruptChunks(t, bad.cfg.Dir)
		bad.fsm.Storage().Scrub()
		<-bad.fsm.Corrupted()
		bad.fsm.StopOnWriteError(&fs.PathError{Op: "sync", Path: "x", Err: syscall.EIO})
		select {
		case err := <-exited:
			require.ErrorIs(t, err, durable.ErrWrite)
		case <-time.After(60 * time.Second):
			require.FailNow(t, "the node did not report a fatal error")
		}
	})
}

// makeUnrestorable corrupts the memtable files of the snapshot in dir and updates its checksums.
// The snapshot then passes verification but cannot be restored.
func makeUnrestorable(t testing.TB, dir string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "blocks", "*", "memtable"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, name := range files {
		b, err := os.ReadFile(name)
		require.NoError(t, err)
		require.NoError(t, os.Remove(name)) // Other snapshots have hard links to the file.
		b[0] ^= 1
		require.NoError(t, os.WriteFile(name, b, 0o644))
	}
	sealSnapshot(t, filepath.Join(dir, "manifest.json"))
}

// A snapshot that cannot be restored is moved aside. Its data comes from the older snapshot and the
// log, or from the other nodes.
func TestRestoreFallsBack(t *testing.T) {
	for _, all := range []bool{false, true} {
		name := "older snapshot intact"
		if all {
			name = "all snapshots corrupt"
		}
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				nodes := startCluster(t, func(c *cluster.Config) { c.TrailingLogBytes = 1 })
				nodes[0].writeMany(0, 20)
				_, rest := leaderOf(t, nodes)
				bad := rest[0]
				bad.waitCount(20)
				require.NoError(t, bad.Snapshot(t.Context()))
				nodes[0].writeMany(20, 40)
				bad.waitCount(40)
				require.NoError(t, bad.Snapshot(t.Context()))
				bad.crash()
				newest, _ := bad.newestSnapshot()
				for _, dir := range bad.snapshotDirs() {
					if all || dir == newest {
						makeUnrestorable(t, dir)
					}
				}
				bad.start()
				bad.waitReady()
				bad.waitCount(40)
				require.NoDirExists(t, newest)
				require.DirExists(t, filepath.Dir(newest)+".damaged")
				require.Positive(t, bad.metric("deucalion_cluster_heals_total"))
				bad.mustWrite(40)
			})
		})
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// fileCopy returns a stopped node with a copy of the data directory of n, and another address.
func (n *testNode) fileCopy() *testNode {
	time.Sleep(3 * time.Second) // Until the node has recorded all addresses.
	c := &testNode{t: n.t, cfg: n.cfg, down: true}
	c.cfg.Dir, c.cfg.ListenAddress = n.t.TempDir(), "127.0.0.1:0"
	require.NoError(n.t, os.CopyFS(c.cfg.Dir, os.DirFS(n.cfg.Dir)))
	n.t.Cleanup(c.stop)
	return c
}

func (n *testNode) requireRefusal(text string) {
	n.t.Helper()
	s, err := snapshotstore.Open(n.cfg.Dir, n.cfg.Logger)
	require.NoError(n.t, err)
	f, err := fsm.Open(fsm.Options{Dir: n.cfg.Dir}, "")
	require.NoError(n.t, err)
	defer f.Close()
	require.NoError(n.t, s.Restore(f))
	n.cfg.Registerer = prometheus.NewRegistry()
	_, err = cluster.Open(n.cfg, f, s)
	require.ErrorContains(n.t, err, text)
}

func TestClonesStayOut(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		nodes[0].writeMany(0, 10)
		clones := []*testNode{nodes[0].fileCopy(), nodes[1].fileCopy(), nodes[2].fileCopy()}
		nodes[2].stop()
		nodes[2].restart(nodes) // Only its peers know the new address.
		nodes[2].waitReady()
		for range 2 {
			for _, c := range clones {
				c.requireRefusal("another copy of node " + c.cfg.NodeID)
			}
			for _, n := range nodes {
				n.stop()
			}
		}
		for _, n := range nodes { // All move at once.
			n.restart(nodes)
		}
		recoverNode(t, clones[0])
		clones[0].restart(nil)
		for _, n := range append(nodes, clones[0]) {
			n.waitReady()
			n.waitCount(10)
		}
	})
}

func TestCloneWithOtherPeersWaitsForTheOperator(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		c := nodes[2].fileCopy()
		nodes[2].crash()
		c.cfg.Peers = []string{"127.0.0.1:1"}
		c.requireRefusal("new address and new peers")
		c.requireRefusal("new address and new peers")
		require.NoError(t, os.Remove(filepath.Join(c.cfg.Dir, "cloned")))
		c.start()
		c.waitReady()
	})
}

// A copy of a running node falls behind it, which the other nodes remember while the original is down.
func TestCloneDoesNotDisplaceAStoppedOriginal(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		original := nodes[2]
		c := original.fileCopy()
		original.writeMany(0, 10)
		time.Sleep(3 * time.Second)
		original.crash()
		c.requireRefusal("another copy of node n2 has reached index")
		original.start()
		original.waitReady()

		// The operator decides that the copy is the real node.
		original.stop()
		c.requireRefusal("if it is the real node")
		require.NoError(t, os.Remove(filepath.Join(c.cfg.Dir, "cloned")))
		c.start()
		c.waitReady()
		c.waitCount(10)
	})
}

// The node is back before gossip has declared its first address dead.
func TestNodeReturnsToItsPreviousAddress(t *testing.T) {
	simulate(t, func(t *sim) {
		_, followers := leaderOf(t, startCluster(t, nil))
		n := followers[0]
		time.Sleep(3 * time.Second)
		for _, address := range []string{"127.0.0.1:0", n.ListenAddress()} {
			n.crash()
			n.cfg.ListenAddress = address
			n.start()
			n.waitReady()
		}
		time.Sleep(2 * time.Minute)
		require.EqualValues(t, 3, followers[1].metric("deucalion_gossip_members"))
		n.mustWrite(0)
	})
}

// moveNode moves n to a new machine, and leaves its old directory behind.
func moveNode(n *testNode) (moved *testNode) {
	time.Sleep(3 * time.Second)
	n.stop()
	moved = n.fileCopy()
	moved.start()
	moved.waitReady()
	moved.writeMany(0, 10)
	time.Sleep(time.Minute)
	return moved
}

func TestRetiredMachineDoesNotEvictItsSuccessor(t *testing.T) {
	for _, sameAddress := range []bool{true, false} {
		for _, successorRuns := range []bool{true, false} {
			t.Run(fmt.Sprintf("same address %t, successor runs %t", sameAddress, successorRuns), func(t *testing.T) {
				simulate(t, func(t *sim) {
					retired := startCluster(t, nil)[2]
					if sameAddress {
						retired.cfg.ListenAddress = retired.ListenAddress()
					}
					moved := moveNode(retired)
					if !successorRuns {
						moved.stop()
					}
					retired.requireRefusal("another copy of node n2")
					if !successorRuns {
						moved.start()
					}
					moved.mustWrite(10)

					// The operator goes back to the old machine.
					moved.stop()
					require.NoError(t, os.Remove(filepath.Join(retired.cfg.Dir, "cloned")))
					retired.start()
					retired.waitReady()
					retired.waitCount(11)
					moved.requireRefusal("another copy of node n2")
				})
			})
		}
	}
}

// The retired machine finds nobody at its start.
func TestRetiredMachineYieldsLater(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		for _, n := range nodes {
			n.cfg.ListenAddress = n.ListenAddress()
		}
		retired := nodes[2]
		moved := moveNode(retired)
		moved.cfg.ListenAddress = moved.ListenAddress()
		nodes[0].stop()
		nodes[1].stop()
		var exits atomic.Bool
		retired.cfg.OnFatal = func(error) { exits.Store(true) }
		retired.start()
		time.Sleep(10 * time.Second)
		nodes[0].start()
		nodes[1].start()
		retired.eventually("the retired machine exits", exits.Load)
		retired.crash()
		moved.waitReady()
		moved.mustWrite(10)
		retired.requireRefusal("another copy of node n2")
	})
}

func TestMovedClusterIgnoresRetiredMachines(t *testing.T) {
	simulate(t, func(t *sim) {
		retired := startCluster(t, nil)
		var moved []*testNode
		for _, n := range retired {
			n.cfg.ListenAddress = n.ListenAddress()
			time.Sleep(time.Second)
			n.crash()
			moved = append(moved, n.fileCopy())
		}
		for _, n := range moved {
			n.restart(moved)
		}
		time.Sleep(time.Minute)
		var exits atomic.Bool
		retired[0].cfg.OnFatal = func(error) { exits.Store(true) }
		retired[0].restart(moved)
		time.Sleep(time.Minute)
		require.True(t, exits.Load(), "the retired machine exits")
		for i, n := range moved {
			n.mustWrite(i)
		}
		retired[0].crash()
	})
}

func (n *testNode) crashWithUnlistedBlock() {
	_, err := n.Requests.Propose(n.t.Context(), entry.EncodeClean("flush")) // A cleanup freezes the memtable.
	require.NoError(n.t, err)
	n.eventually("a block is flushed", func() bool { return len(n.glob("live/*/position-*")) > 0 })
	synctest.Wait() // Closing the store during the flush would remove the block.
	n.crash()
}

func TestStartKeepsBlocksWithoutReplacement(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "a"})
		n.waitReady()
		n.writeMany(0, 10)
		n.crashWithUnlistedBlock()
		c := n.fileCopy()
		require.NoError(t, os.RemoveAll(filepath.Join(c.cfg.Dir, "raft")))
		c.requireRefusal("deucalion recover")
		c.requireRefusal("deucalion recover")
		recoverNode(t, c)
		c.start()
		c.waitReady()
		require.Equal(t, 10, c.count())
		c.mustWrite(11)

		n.start()
		require.Empty(t, n.glob("leftover"), "the log replaces the block")
	})
}

func TestPeersReplaceLeftovers(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, shortRecovery)
		n := nodes[2]
		n.writeMany(0, 10)
		n.waitCount(10)
		n.crashWithUnlistedBlock()
		require.NoError(t, os.RemoveAll(filepath.Join(n.cfg.Dir, "raft")))
		n.restart(nodes)
		require.NotEmpty(t, n.glob("leftover/*"))
		n.eventually("the leftovers are deleted", func() bool { return len(n.glob("leftover*")) == 0 })
		require.Equal(t, 10, n.count())
	})
}

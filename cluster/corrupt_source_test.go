// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// corruptSource is a cluster with a lagging node, whose nodes restart when they exit for a repair.
type corruptSource struct {
	*lagging
	t      *sim
	exited chan string
	want   string // The content of an intact node.
	term   uint64
}

func newCorruptSource(t *sim) *corruptSource {
	c := &corruptSource{t: t, exited: make(chan string, 10)}
	c.lagging = newLagging(t, func(cfg *cluster.Config) {
		id := cfg.NodeID
		cfg.OnFatal = func(error) { c.exited <- id }
	})
	time.Sleep(10 * time.Second) // Lets the compactions end.
	c.leader.put("in_memtable", 13*partitionMillis-1, 1)
	for _, n := range []*testNode{c.leader, c.other} {
		require.NoError(t, n.Snapshot(t.Context()))
	}
	c.want, c.term = c.leader.content(), c.leader.Roster.CurrentTerm()
	return c
}

// chunksOf returns a chunk segment in the newest snapshot that has samples of the given partition.
func (n *testNode) chunksOf(partition int64) string {
	n.t.Helper()
	dir, m := n.newestSnapshot()
	i := slices.IndexFunc(m.Blocks, func(b blocks.Files) bool { return !b.IsMemtable() && b.MinTime/partitionMillis == partition+1 })
	require.GreaterOrEqual(n.t, i, 0)
	return filepath.Join(m.Blocks[i].Dir(filepath.Join(dir, "blocks")), "chunks", "000001")
}

// requireHealed waits until the given number of nodes have repaired themselves, and all are intact.
func (c *corruptSource) requireHealed(repairs int) {
	c.t.Helper()
	for range repairs {
		select {
		case id := <-c.exited:
			n := c.nodes[slices.IndexFunc(c.nodes, func(n *testNode) bool { return n.ID() == id })]
			require.Equal(c.t, c.want, c.behind.content(), "a repair must wait for the catch-up")
			n.stop()
			n.restart(c.nodes)
		case <-time.After(3 * time.Minute):
			require.FailNow(c.t, "no node has exited for its repair", "%v", c.behind.Ready())
		}
	}
	for _, n := range c.nodes {
		n.waitReady()
		n.eventually("the node has all samples", func() bool { return n.content() == c.want })
		n.eventually("the node is not degraded", func() bool { return n.degraded() == nil })
	}
	require.Empty(c.t, c.exited)
}

func truncateFile(t testing.TB, name string) {
	t.Helper()
	require.NoError(t, os.Truncate(name, 100))
}

// No query and no scheduled scrub finds the corruption.
func TestLeaderWithCorruptBlockHandsOver(t *testing.T) {
	for name, restart := range map[string]func(*corruptSource){
		"voter":    func(c *corruptSource) { c.behind.start() },
		"new disk": func(c *corruptSource) { c.behind.wipe(); c.behind.start() },
		"non-voter": func(c *corruptSource) {
			_, err := c.leader.Membership.RemovePeer(c.t.Context(), c.behind.ID())
			require.NoError(c.t, err)
			cfg := c.behind.cfg
			cfg.NodeID, cfg.Dir, cfg.AdvertiseAddress = "n3", "", ""
			cfg.Peers = []string{c.leader.Roster.Address(), c.other.Roster.Address()}
			c.behind = startNodeWith(c.t, cfg, 0, storage.Options{MaxBlockSpan: 2 * time.Hour}, nil)
			c.nodes = []*testNode{c.leader, c.other, c.behind}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := newCorruptSource(t)
				flipBit(t, c.leader.chunksOf(10))
				restart(c)
				c.leader.eventually("the leader hands over", c.other.Roster.IsLeader)
				require.Equal(t, []health.Reason{health.CorruptSnapshot, health.CorruptData}, c.leader.degraded())
				c.requireHealed(1)
				require.Equal(t, c.term+1, c.other.Roster.CurrentTerm())
			})
		})
	}
}

func TestCatchUpFromTwoCorruptNodes(t *testing.T) {
	for name, tc := range map[string]struct {
		damage func(testing.TB, string)
		known  bool
	}{
		"unnoticed":        {damage: flipBit},
		"found by a scrub": {damage: flipBit, known: true},
		"short reads":      {damage: truncateFile},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := newCorruptSource(t)
				c.leader.padLog()
				require.NoError(t, c.leader.Snapshot(t.Context())) // The next leader's snapshot is older.
				tc.damage(t, c.leader.chunksOf(2))
				flipBit(t, c.other.chunksOf(5))
				if tc.known {
					c.leader.fsm.Storage().Scrub()
					c.other.fsm.Storage().Scrub()
				}
				time.Sleep(30 * time.Second)
				require.Equal(t, c.term, c.leader.Roster.CurrentTerm(), "a shared fault moves nothing")
				c.behind.wipe()
				c.behind.start()
				require.Eventually(t, func() bool { return c.behind.Ready() == nil }, 3*time.Minute, time.Second)
				require.Less(t, c.behind.fetched(), 2*c.leader.offered())
				c.other.fsm.Storage().Scrub() // No download needed its corrupt block.
				c.requireHealed(2)
			})
		})
	}
}

// No node has the samples, so the catch-up cannot succeed.
func TestSameBlockCorruptEverywhereMovesLeaderOnce(t *testing.T) {
	simulate(t, func(t *sim) {
		c := newCorruptSource(t)
		flipBit(t, c.leader.chunksOf(2))
		flipBit(t, c.other.chunksOf(2))
		c.behind.wipe()
		c.behind.start()
		time.Sleep(7 * time.Minute)
		require.Equal(t, c.term+1, c.other.Roster.CurrentTerm())
		require.Zero(t, c.behind.metric("deucalion_raft_snapshot_installs_total"))
		require.Empty(t, c.exited)
		c.other.mustWrite(1)
	})
}

// These files are not in use, so the leader needs neither a repair nor a successor.
func TestLeaderReplacesCorruptSnapshot(t *testing.T) {
	remove := func(t testing.TB, name string) { require.NoError(t, os.Remove(name)) }
	for name, tc := range map[string]struct {
		pattern string
		damage  func(testing.TB, string)
	}{
		"manifest":        {snapshot.ManifestName, flipBit},
		"truncated state": {snapshot.StateName, truncateFile},
		"labels":          {"labels/*[0-9]", flipBit},
		"memtable":        {"blocks/*/memtable", flipBit},
		"missing link":    {"blocks/*/meta.json", remove},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := newCorruptSource(t)
				dir, _ := c.leader.newestSnapshot()
				names, err := filepath.Glob(filepath.Join(dir, tc.pattern))
				require.NoError(t, err)
				require.NotEmpty(t, names)
				tc.damage(t, names[0])
				c.behind.wipe()
				c.behind.start()
				c.behind.waitReady()
				time.Sleep(30 * time.Second)
				require.Empty(t, c.leader.degraded())
				require.Equal(t, c.want, c.behind.content())
				require.Equal(t, c.term, c.leader.Roster.CurrentTerm())
				require.Empty(t, c.exited)
			})
		})
	}
}

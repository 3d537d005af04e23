// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/config/inherit"
)

// startGrown starts a single-node cluster, to which the nodes for the other settings are added at once.
func startGrown(t *sim, settings ...entry.Settings) (nodes []*testNode, configs []*configurable) {
	for i, s := range settings {
		configs = append(configs, &configurable{settings: s})
		cfg := cluster.Config{NodeID: fmt.Sprint("n", i), ListenAddress: fmt.Sprint("127.0.0.1:", 9190+i), Settings: configs[i].get}
		if i > 0 {
			cfg.Peers, cfg.BootstrapExpect = []string{nodes[0].Address()}, len(settings)
		}
		nodes = append(nodes, startNode(t, cfg))
	}
	nodes[0].eventually("all nodes are voters", func() bool { return len(nodes[0].Voters()) == len(settings) })
	time.Sleep(5 * time.Second)
	return nodes, configs
}

func TestNewNodesInheritSettings(t *testing.T) {
	simulate(t, func(t *sim) {
		t.retention = func(node string) (time.Duration, int64) {
			if node == "n0" {
				return time.Hour, 0
			}
			return time.Minute, 1
		}
		first := entry.Settings{
			OutOfOrderWindow: time.Hour, MaxExemplars: 5, ReplicaLabels: "replica", Bucket: true, BucketRetention: time.Hour,
			ExternalLabels: labels.FromStrings("zone", "eu"),
		}
		other := entry.Settings{ExternalLabels: labels.FromStrings("added", "a")}
		nodes, configs := startGrown(t, first, other, other)
		heir := nodes[1]
		check := func(after time.Duration, settings entry.Settings, retention time.Duration) {
			t.Helper()
			time.Sleep(after)
			require.Equal(t, settings, heir.voted())
			require.Equal(t, retention, heir.AgreedRetention(t.Context()))
		}
		check(0, first, time.Hour)
		require.Contains(t, cluster.SettingsWarnings(heir.Nodes(t.Context())),
			"storage.tsdb.retention.time is 1m on node n1, but the cluster-wide value is 1h; the node inherits from n0 "+
				"and has no vote on this until it matches, but its own values count if n0 is removed or wiped; configure all nodes alike")

		for _, n := range nodes {
			n.stop()
		}
		nodes[1].start()
		nodes[2].start()
		check(3*time.Minute, first, time.Hour)
		nodes[0].start()

		// The nodes gain their votes on all settings but the retention, and keep them.
		for _, settings := range []entry.Settings{first, other} {
			configs[1].set(settings)
			configs[2].set(settings)
			check(10*time.Second, settings, time.Hour)
		}

		removal, err := heir.RemovePeer(t.Context(), "n0")
		require.NoError(t, err)
		require.Equal(t, []string{"storage.tsdb.retention.size", "storage.tsdb.retention.time"}, removal.Released)
		check(5*time.Second, other, time.Minute)
	})
}

func TestWipingAllNodesChangesSettingsWithTheLast(t *testing.T) {
	simulate(t, func(t *sim) {
		old, next := entry.Settings{OutOfOrderWindow: time.Hour}, entry.Settings{MaxExemplars: 5}
		nodes, configs := startGrown(t, old, old, old)
		nodes[0].cfg.Peers, nodes[0].cfg.BootstrapExpect = []string{nodes[1].Address()}, 3
		for i, want := range []entry.Settings{old, old, next} {
			n := nodes[i]
			n.stop()
			configs[i].set(next)
			n.cfg.Dir = t.TempDir()
			t.Cleanup(n.stop) // Before the new directory is removed.
			n.start()
			n.waitReady()
			time.Sleep(10 * time.Second)
			require.Equal(t, want, n.voted(), "after wiping n%d", i)
		}
	})
}

func TestNodesThatPredateTheBucketVoteOnIt(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, configs := startGrown(t, entry.Settings{}, entry.Settings{}, entry.Settings{})
		for _, c := range configs {
			c.set(entry.Settings{Bucket: true})
		}
		time.Sleep(5 * time.Second)
		require.True(t, nodes[0].voted().Bucket)
		require.False(t, nodes[0].Agreement().View().Inherits("n1", inherit.BucketIdentity, inherit.BucketFlag))
	})
}

func TestLowDisksAllowAShorterRetention(t *testing.T) {
	simulate(t, func(t *sim) {
		var age atomic.Int64
		t.retention = func(string) (time.Duration, int64) { return time.Duration(age.Load()), 0 }
		nodes, free := startWithDisks(t)
		waitLevel(t, nodes)
		for _, f := range free {
			f.Store(minFree - 1)
		}
		for _, n := range nodes {
			n.waitDisk("low")
		}
		age.Store(int64(time.Hour))
		require.NoError(t, nodes[0].ApplySettings(t.Context()))
		require.Equal(t, time.Hour, nodes[0].fsm.RetentionState().Times.Local)
	})
}

func TestGrowthWithPerNodeLabel(t *testing.T) {
	simulate(t, func(t *sim) {
		of := func(replica string) entry.Settings {
			return entry.Settings{ExternalLabels: labels.FromStrings("replica", replica, "zone", "eu")}
		}
		nodes, configs := startGrown(t, of("a"), of("b"), of("c"))
		configs[0].set(of("d"))
		time.Sleep(5 * time.Second)
		require.Equal(t, of("a"), nodes[1].voted())
		require.Empty(t, cluster.SettingsWarnings(nodes[1].Nodes(t.Context())))
	})
}

func TestUpgradedVotersKeepTheirVotes(t *testing.T) {
	simulate(t, func(t *sim) {
		old, next := entry.Settings{MaxExemplars: 1}, entry.Settings{MaxExemplars: 2}
		configs := map[string]*configurable{"n0": {settings: old}, "n1": {settings: old}, "n2": {settings: next}}
		nodes := formCluster(t, func(c *cluster.Config) { c.Settings = configs[c.NodeID].get },
			func(int) uint32 { return entry.LevelInheritance - 1 })
		for _, n := range nodes {
			n.stop()
			n.level = 0
			n.start()
			n.waitReady()
		}
		waitLevel(t, nodes)
		time.Sleep(5 * time.Second)
		require.Equal(t, old, nodes[0].voted())
		configs["n1"].set(next)
		time.Sleep(5 * time.Second)
		require.Equal(t, next, nodes[0].voted())
	})
}

func TestTypoOnTheOnlyHolderDropsNothing(t *testing.T) {
	simulate(t, func(t *sim) {
		var first atomic.Int64
		first.Store(100 << 30)
		t.retention = func(node string) (time.Duration, int64) {
			if node == "n0" {
				return 0, first.Load()
			}
			return 0, 500 << 30
		}
		nodes, _ := startGrown(t, entry.Settings{}, entry.Settings{}, entry.Settings{})
		nodes[0].writeMany(0, 50)
		for _, n := range nodes {
			n.waitCount(50)
			n.snapshotOfBlocks()
		}
		for _, step := range []struct{ configured, want int64 }{{1, 100 << 30}, {500 << 30, 500 << 30}} {
			first.Store(step.configured)
			time.Sleep(time.Minute)
			require.Equal(t, 50, nodes[1].count())
			_, size := nodes[0].RetentionLimits()
			require.Equal(t, step.want, size)
		}
	})
}

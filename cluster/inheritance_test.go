// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// startGrown starts a single-node cluster, to which the nodes for the other settings are added at once.
func startGrown(t *sim, settings ...entry.Settings) (nodes []*testNode, configs []*configurable) {
	for i, s := range settings {
		configs = append(configs, &configurable{settings: s})
		cfg := cluster.Config{NodeID: fmt.Sprint("n", i), ListenAddress: fmt.Sprint("127.0.0.1:", 9190+i), Settings: configs[i].get}
		if i > 0 {
			cfg.Peers, cfg.BootstrapExpect = []string{nodes[0].Roster.Address()}, len(settings)
		}
		nodes = append(nodes, startNode(t, cfg))
	}
	nodes[0].eventually("all nodes are voters", func() bool { return len(nodes[0].Roster.Voters()) == len(settings) })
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
			require.Equal(t, retention, heir.agreedRetention())
		}
		check(0, first, time.Hour)
		require.Contains(t, settings.Warnings(heir.Reporter.PollMembers(t.Context())),
			"storage.tsdb.retention.time is 1m on node n1, but the cluster-wide value is 1h; the node inherits from n0 "+
				"and has no vote on this until it matches; configure all nodes alike")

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

		_, err := heir.Membership.RemovePeer(t.Context(), "n0")
		require.ErrorIs(t, err, cluster.ErrRejected)
		require.ErrorContains(t, err, "storage.tsdb.retention.size, storage.tsdb.retention.time")
		check(5*time.Second, other, time.Hour)

		removal, err := heir.Membership.ForceRemovePeer(t.Context(), "n0")
		require.NoError(t, err)
		require.Equal(t, []string{"storage.tsdb.retention.size", "storage.tsdb.retention.time"}, removal.Released)
		check(5*time.Second, other, time.Minute)
	})
}

// configuredRetention holds the retention time and size limit of each node.
type configuredRetention struct{ byNode sync.Map }

func (c *configuredRetention) set(age time.Duration, size int64, nodes ...string) {
	for _, id := range nodes {
		c.byNode.Store(id, settings.Retention{Time: age, Size: size})
	}
}

func (c *configuredRetention) get(id string) (time.Duration, int64) {
	r, _ := c.byNode.Load(id)
	return r.(settings.Retention).Time, r.(settings.Retention).Size
}

// requireRetention requires that the retention time is age, and that the size limit of the node is
// outvoted or not.
func (n *testNode) requireRetention(age time.Duration, sizeDiffers bool) {
	n.t.Helper()
	time.Sleep(20 * time.Second)
	require.Equal(n.t, age, n.agreedRetention())
	warnings := strings.Join(settings.Warnings(n.Reporter.PollMembers(n.t.Context())), "\n")
	require.Equal(n.t, sizeDiffers, strings.Contains(warnings, "storage.tsdb.retention.size"), warnings)
}

func TestRetentionOutlastsItsLastHolder(t *testing.T) {
	for name, lose := range map[string]func(holder *testNode, nodes []*testNode){
		"wiped": func(holder *testNode, nodes []*testNode) {
			holder.wipe()
			holder.cfg.BootstrapExpect = 3
			holder.restart(nodes)
		},
		"scaled down": func(holder *testNode, nodes []*testNode) {
			_, err := nodes[1].Membership.SuspendPeer(holder.t.Context(), "n0")
			require.NoError(holder.t, err)
		},
		"forced recovery": func(_ *testNode, nodes []*testNode) {
			nodes[1].stop()
			nodes[2].stop()
			recoverNode(nodes[1].t, nodes[1])
			nodes[1].start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				var c configuredRetention
				c.set(time.Hour, 0, "n0")
				c.set(time.Minute, 1, "n1", "n2")
				t.retention = c.get
				nodes, _ := startGrown(t, entry.Settings{}, entry.Settings{}, entry.Settings{})
				nodes[0].stop()
				c.set(time.Minute, 1, "n0")
				lose(nodes[0], nodes)
				nodes[1].requireRetention(time.Hour, true)

				// A node that has had the value can lower it on purpose.
				c.set(time.Hour, 0, "n1")
				time.Sleep(5 * time.Second)
				c.set(time.Minute, 1, "n1")
				nodes[1].requireRetention(time.Minute, false)
			})
		})
	}
}

// A founder has its own vote, which is harmless only while the others outvote it.
func TestOutvotedRetentionDoesNotTakeOver(t *testing.T) {
	simulate(t, func(t *sim) {
		var c configuredRetention
		c.set(time.Hour, 0, "n0", "n1")
		c.set(time.Minute, 1, "n2")
		t.retention = c.get
		nodes := startCluster(t, nil)
		odd := nodes[2]
		odd.requireRetention(time.Hour, true)
		_, err := odd.Membership.RemovePeer(t.Context(), "n0")
		require.NoError(t, err)
		_, err = odd.Membership.RemovePeer(t.Context(), "n1")
		require.ErrorContains(t, err, "last voter with the values in effect of storage.tsdb.retention.size")

		for _, n := range nodes {
			n.stop()
		}
		recoverNode(t, odd)
		odd.start()
		odd.requireRetention(time.Hour, true)
		c.set(2*time.Hour, 0, "n2")
		odd.requireRetention(2*time.Hour, false)
	})
}

// Ephemeral nodes are wiped by every change of their flags.
func TestEphemeralNodesLowerTheRetention(t *testing.T) {
	simulate(t, func(t *sim) {
		var c configuredRetention
		c.set(time.Hour, 0, "n0", "n1", "n2")
		t.retention = c.get
		nodes := startCluster(t, func(cfg *cluster.Config) { cfg.RecoveryWait, cfg.EphemeralDir = shortWait, true })
		for _, n := range nodes {
			time.Sleep(10 * time.Second)
			n.stop()
			n.wipe()
			c.set(time.Minute, 1, n.ID())
			n.restart(nodes)
			n.waitReady()
		}
		nodes[0].requireRetention(time.Minute, false)
	})
}

func TestWipingAllNodesChangesSettingsWithTheLast(t *testing.T) {
	simulate(t, func(t *sim) {
		old, next := entry.Settings{OutOfOrderWindow: time.Hour}, entry.Settings{MaxExemplars: 5}
		nodes, configs := startGrown(t, old, old, old)
		nodes[0].cfg.Peers, nodes[0].cfg.BootstrapExpect = []string{nodes[1].Roster.Address()}, 3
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
		require.False(t, nodes[0].Settings.Agreement().View().Inherits("n1", rollout.BucketIdentity, rollout.BucketFlag))
	})
}

func TestLowDisksAllowAShorterRetention(t *testing.T) {
	simulate(t, func(t *sim) {
		var age atomic.Int64
		t.retention = func(string) (time.Duration, int64) { return time.Duration(age.Load()), 0 }
		nodes, free := startWithDisks(t)
		for _, f := range free {
			f.Store(minFree - 1)
		}
		for _, n := range nodes {
			n.waitDisk("low")
		}
		age.Store(int64(time.Hour))
		require.NoError(t, nodes[0].Settings.ApplySettings(t.Context()))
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
		require.Empty(t, settings.Warnings(nodes[1].Reporter.PollMembers(t.Context())))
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
			_, size := nodes[0].Settings.RetentionLimits()
			require.Equal(t, step.want, size)
		}
	})
}

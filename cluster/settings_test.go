// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// The nodes' configuration files differ in one external label, as those of an HA pair do. The
// labels in effect survive a leader change, and change only when all files do.
func TestExternalLabelsOutliveTheLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		var zone atomic.Value
		zone.Store("eu")
		nodes := startCluster(t, func(c *cluster.Config) {
			id := c.NodeID
			c.Settings = func() entry.Settings {
				return entry.Settings{ExternalLabels: labels.FromStrings("zone", zone.Load().(string), "replica", id)}
			}
		})
		// inEffect returns the external labels after the leader has had time to change them.
		inEffect := func() labels.Labels {
			leader, _ := leaderOf(t, nodes)
			time.Sleep(3 * time.Second)
			out := leader.Settings.ExternalLabels(leader.cfg.Settings().ExternalLabels)
			for _, n := range nodes {
				require.Equal(t, out, n.Settings.ExternalLabels(labels.FromStrings("own", "x")), "the external labels must be the same on all nodes")
			}
			return out
		}
		first := inEffect()
		require.Equal(t, "eu", first.Get("zone"))
		require.NotEmpty(t, first.Get("replica"))
		for range 2 {
			leader, _ := leaderOf(t, nodes)
			leader.transfer("")
			require.Equal(t, first, inEffect())
		}
		zone.Store("us")
		leader, _ := leaderOf(t, nodes)
		leader.transfer("")
		want := labels.FromStrings("zone", "us", "replica", first.Get("replica"))
		require.Eventually(t, func() bool { return labels.Equal(want, inEffect()) }, 90*time.Second, 100*time.Millisecond)
	})
}

// A single node uses its own configuration. The cluster remembers that it once spanned several
// machines.
func TestSettingsOfOneNode(t *testing.T) {
	simulate(t, func(t *sim) {
		own := labels.FromStrings("replica", "new")
		n := startNode(t, cluster.Config{Settings: func() entry.Settings { return entry.Settings{MaxExemplars: 7} }})
		n.waitReady()
		machines, many := n.Roster.Machines()
		require.Equal(t, map[string]string{n.ID(): "localhost"}, machines)
		require.False(t, many)
		_, err := n.Requests.Propose(t.Context(), entry.EncodeSettings(entry.Settings{ManyMachines: true, ExternalLabels: labels.FromStrings("replica", "old")}))
		require.NoError(t, err)
		require.Equal(t, own, n.Settings.ExternalLabels(own))
		id := n.ClusterID()
		require.Equal(t, id, n.fsm.Settings().ClusterID)
		n.stop()
		n.start()
		n.waitReady()
		require.Eventually(t, func() bool { return n.fsm.Settings().MaxExemplars == 7 }, 60*time.Second, 10*time.Millisecond)
		_, many = n.Roster.Machines()
		require.True(t, many)
		require.Equal(t, id, n.ClusterID())
	})
}

// When ApplySettings returns, the settings that all nodes are configured with are in effect on the
// calling node. Without a leader, it fails within the deadline.
func TestApplySettings(t *testing.T) {
	simulate(t, func(t *sim) {
		var window atomic.Int64
		var age atomic.Int64
		t.retention = func(string) (time.Duration, int64) { return time.Duration(age.Load()), 0 }
		nodes := startCluster(t, func(c *cluster.Config) {
			c.Settings = func() entry.Settings {
				w := time.Duration(window.Load())
				return entry.Settings{OutOfOrderWindow: w, ExternalLabels: labels.FromStrings("window", w.String())}
			}
		})
		nodes[0].mustWrite(1)
		for i := range 12 { // Much faster than the interval of the leader tasks.
			n := nodes[i%3]
			want := time.Duration(i+1) * time.Minute
			window.Store(int64(want))
			age.Store(int64(100*time.Hour - want*2))
			require.NoError(t, n.Settings.ApplySettings(t.Context()))
			require.Equal(t, want, n.fsm.Settings().OutOfOrderWindow)
			require.Equal(t, want.String(), n.Settings.ExternalLabels(labels.EmptyLabels()).Get("window"))
			require.Equal(t, n.fsm.MaxTime()-age.Load()/1e6, n.queryCutoff(), "retention")
		}
		leader, rest := leaderOf(t, nodes)
		rest[0].stop()
		leader.stop()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, rest[1].Settings.ApplySettings(ctx), cluster.ErrNoLeader)
	})
}

// Size-based retention drops data only if a majority of the nodes exceeds its limit, not if a
// single node does.
func TestRetentionSizeOfAMajority(t *testing.T) {
	simulate(t, func(t *sim) {
		var sizes [3]atomic.Int64
		t.retention = func(node string) (time.Duration, int64) { return 0, sizes[node[1]-'0'].Load() }
		nodes := startCluster(t, nil)
		nodes[0].writeMany(0, 50)
		for _, n := range nodes {
			n.waitCount(50)
			n.snapshotOfBlocks()
			n.eventually("the node has blocks", func() bool { return n.fsm.Storage().BlocksSize() > 0 })
		}
		lead := func(own int) {
			n := nodes[own]
			n.eventually("the node becomes the leader", func() bool { return n.Failover.TransferLeadership(t.Context(), n.ID()) == nil })
			require.NoError(t, n.Settings.ApplySettings(t.Context()))
		}
		lead(2)
		sizes[0].Store(1)
		lead(0) // A new leader runs its tasks immediately.
		require.Never(t, func() bool { return nodes[0].fsm.Cutoff() != storage.NoTime }, 2*time.Second, 10*time.Millisecond)
		sizes[1].Store(1)
		lead(1)
		for _, n := range nodes {
			n.eventually("the samples are dropped", func() bool { return n.count() == 0 })
		}
	})
}

// A sample far in the future, accepted because of a wrong clock, must not make retention drop
// current data.
func TestRetentionIgnoresTheFuture(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{})
		n.waitReady()
		now := time.Now()
		for _, at := range []time.Time{now, now.AddDate(50, 0, 0)} {
			b := n.fsm.NewBatch()
			b.Series(labels.FromStrings("__name__", "m"))
			b.Add(storage.Sample{T: at.UnixMilli(), V: 1})
			_, err := b.Commit(t.Context(), n.Requests)
			require.NoError(t, err)
			b.Release()
		}
		n.stop()
		t.retention = func(string) (time.Duration, int64) { return time.Hour, 0 }
		n.start()
		n.waitReady()
		n.eventually("the retention cutoff is set", func() bool { return n.queryCutoff() != storage.NoTime })
		require.Less(t, n.queryCutoff(), now.UnixMilli())
	})
}

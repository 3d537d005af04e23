// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// configurable is a node's settings and its log output.
type configurable struct {
	mu       sync.Mutex
	settings entry.Settings
	log      strings.Builder
}

func (c *configurable) get() entry.Settings {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.settings
}

func (c *configurable) set(s entry.Settings) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.settings = s
}

func (c *configurable) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.log.Write(b)
}

func (c *configurable) logged(text string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Count(c.log.String(), text)
}

// startConfigured starts one node for each of three settings.
func startConfigured(t *sim, settings ...entry.Settings) (nodes []*testNode, configs []*configurable) {
	nodes = startCluster(t, func(c *cluster.Config) {
		own := &configurable{settings: settings[len(configs)]}
		configs = append(configs, own)
		c.Settings, c.Logger = own.get, slog.New(slog.NewTextHandler(own, nil))
	})
	return nodes, configs
}

func (n *testNode) becomeLeader() {
	n.eventually("the node becomes the leader", func() bool { return n.Failover.TransferLeadership(n.t.Context(), n.ID()) == nil })
}

// voted returns the node's replicated settings without the fields that no node configures.
func (n *testNode) voted() entry.Settings {
	s := n.fsm.Settings()
	s.ClusterID, s.MinVersion, s.ManyMachines = "", 0, false
	return s
}

func TestMisconfiguredLeaderChangesNoSetting(t *testing.T) {
	simulate(t, func(t *sim) {
		good := entry.Settings{OutOfOrderWindow: time.Hour, MaxExemplars: 5, ReplicaLabels: "replica", Bucket: true, BucketRetention: time.Hour}
		nodes, configs := startConfigured(t, entry.Settings{}, good, good) // n0 is the first leader.
		time.Sleep(time.Second)
		require.Equal(t, good, nodes[0].voted())

		nodes[1].becomeLeader()
		time.Sleep(time.Minute)
		const line = "id=n0 setting=storage.tsdb.out_of_order_time_window value=0s in_effect=1h"
		for i, want := range []int{1, 1, 0} {
			require.Equal(t, want, configs[i].logged(line), "log of n%d", i)
		}
		for i, want := range []float64{4, 0, 0} {
			require.Equal(t, want, nodes[i].metric("deucalion_cluster_setting_differs"), "metric of n%d", i)
		}
		warnings := settings.Warnings(nodes[2].Reporter.PollMembers(t.Context()))
		require.Len(t, warnings, 4)
		require.Contains(t, warnings[0], "objstore.config-file is not set on node n0, but the cluster-wide value is set")

		nodes[0].becomeLeader()
		nodes[2].stop()
		time.Sleep(time.Minute)
		require.Equal(t, good, nodes[0].voted(), "a tie must not change the settings")

		nodes[2].start()
		configs[0].set(good)
		time.Sleep(10 * time.Second)
		require.Zero(t, nodes[0].metric("deucalion_cluster_setting_differs"))
		require.Empty(t, settings.Warnings(nodes[0].Reporter.PollMembers(t.Context())))
		require.Equal(t, 1, configs[0].logged("match the cluster-wide values again"))

		// The second node needs no ApplySettings, just as after a restart.
		next := entry.Settings{OutOfOrderWindow: time.Minute}
		configs[1].set(next)
		require.NoError(t, nodes[1].Settings.ApplySettings(t.Context()))
		require.Equal(t, good, nodes[1].voted())
		configs[2].set(next)
		time.Sleep(2 * time.Second)
		require.Equal(t, next, nodes[0].voted())
	})
}

func TestAbsentVoterKeepsData(t *testing.T) {
	simulate(t, func(t *sim) {
		ages := map[string]time.Duration{"n0": time.Minute, "n1": time.Hour, "n2": 24 * time.Hour}
		t.retention = func(node string) (time.Duration, int64) { return ages[node], 0 }
		of := func(node string) entry.Settings { return entry.Settings{Bucket: true, BucketRetention: ages[node]} }
		nodes, _ := startConfigured(t, of("n0"), of("n1"), of("n2"))
		leader := nodes[0]
		leader.becomeLeader()
		check := func(after, local, bucket time.Duration) {
			t.Helper()
			time.Sleep(after)
			require.Equal(t, local, leader.agreedRetention())
			require.Equal(t, bucket, leader.fsm.Settings().BucketRetention)
		}
		check(time.Second, time.Hour, time.Hour)
		nodes[1].stop()
		check(time.Minute, 24*time.Hour, time.Hour) // It may only be restarting.
		check(70*time.Second, 24*time.Hour, 24*time.Hour)
		nodes[1].start()
		nodes[1].waitReady()
		check(2*time.Second, time.Hour, time.Hour)
	})
}

// The restarted node has never seen the vote of the voter that is down.
func TestWrongSettingsAfterRestartWithVoterDown(t *testing.T) {
	simulate(t, func(t *sim) {
		var wrong atomic.Bool
		t.retention = func(node string) (time.Duration, int64) {
			if node == "n0" && wrong.Load() {
				return time.Minute, 0
			}
			return time.Hour, 0
		}
		good := entry.Settings{
			OutOfOrderWindow: time.Hour, MaxExemplars: 5, ReplicaLabels: "replica", Bucket: true, BucketRetention: time.Hour,
			ExternalLabels: labels.FromStrings("zone", "eu"),
		}
		nodes, configs := startConfigured(t, good, good, good)
		time.Sleep(time.Second)
		nodes[2].stop()
		nodes[0].stop()
		wrong.Store(true)
		configs[0].set(entry.Settings{Bucket: true, BucketRetention: time.Minute, ExternalLabels: labels.FromStrings("zone", "us", "new", "a")})
		nodes[0].start()
		nodes[0].waitReady()
		nodes[0].becomeLeader()
		time.Sleep(5 * time.Minute)
		require.Equal(t, good, nodes[0].voted())
		require.Equal(t, time.Hour, nodes[0].agreedRetention())
	})
}

// agreedRetention returns the shortest age at which a majority of all voters would drop samples.
func (n *testNode) agreedRetention() time.Duration {
	votes := n.Settings.RetentionVotes(n.t.Context())
	var values []protocol.Settings
	for _, v := range votes {
		if v.Known {
			values = append(values, protocol.Settings{RetentionTime: v.Retention.Time})
		}
	}
	return settings.TallyRetention(len(votes), values).Time.Age()
}

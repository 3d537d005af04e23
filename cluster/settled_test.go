// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// Health checks are a second apart, so each commit must itself count as progress.
func TestSteadyCommitsAreNoStall(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := leaderOf(t, startCluster(t, nil))
		t.net.SetLatency(map[simnet.Flow]time.Duration{
			{From: leader.ID(), To: followers[0].ID()}: 40 * time.Millisecond,
			{From: leader.ID(), To: followers[1].ID()}: 40 * time.Millisecond,
		})
		time.Sleep(30 * time.Second)
		for i := range 500 {
			leader.mustWrite(i)
			require.Zero(t, followers[0].Roster.Reports()[leader.ID()].Candidacy.Stalled)
		}
	})
}

const (
	// settledTime is long enough after any change for all nodes to have slowed down their checks.
	settledTime = 3 * raftnode.SettleTime
	// settledDelay is how long news takes in a settled cluster: one check, and a margin for the network.
	settledDelay = raftnode.SettledCheckInterval + 100*time.Millisecond
	// writeInterval is out of step with the checks, so that a test sees all phases between two of them.
	writeInterval = 300 * time.Millisecond
)

func TestSettledClusterKeepsContactWithLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, _ := leaderOf(t, nodes)
		time.Sleep(settledTime)
		for i := range 100 {
			time.Sleep(writeInterval)
			leader.mustWrite(i)
			for _, n := range nodes {
				require.Less(t, time.Since(n.Roster.LastLeaderContact()), settledDelay)
			}
		}
	})
}

// A node builds its report once per interval for its health check, and once for all its peers. With
// one more for each peer, that would be three times.
func TestSettledPeersShareOneCheckForChanges(t *testing.T) {
	const writes, margin = 100, 10
	const intervals = int64(writes * writeInterval / raftnode.SettledCheckInterval)
	simulate(t, func(t *sim) {
		leader, _ := leaderOf(t, startCluster(t, nil))
		var reports atomic.Int64
		leader.Reporter.PublishAttribute("value", func() any {
			reports.Add(1)
			return 0
		})
		time.Sleep(settledTime)
		reports.Store(0)
		for i := range writes {
			time.Sleep(writeInterval)
			leader.mustWrite(i)
		}
		require.GreaterOrEqual(t, reports.Load(), intervals)
		require.Less(t, reports.Load(), 2*intervals+margin)
	})
}

func TestSettledClusterStaysInformed(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := leaderOf(t, startCluster(t, nil))
		var value atomic.Int64
		leader.Reporter.PublishAttribute("value", func() any { return value.Load() })
		time.Sleep(settledTime)

		index := leader.mustWrite(0)
		time.Sleep(settledDelay)
		require.GreaterOrEqual(t, followers[0].Roster.Reports()[leader.ID()].CommitIndex, index)

		value.Store(1)
		time.Sleep(settledDelay)
		require.Equal(t, "1", string(followers[0].Roster.Reports()[leader.ID()].Told["value"]))
	})
}

// The followers still exchange reports, but without the leader's those prove no progress.
func TestSettledClusterGrowsStaleWithoutLeader(t *testing.T) {
	const silence = 3 * time.Second // Several checks, but less than an election timeout.
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		time.Sleep(settledTime)
		cut := map[simnet.Flow]time.Duration{}
		for _, f := range followers {
			cut[simnet.Flow{From: leader.ID(), To: f.ID()}] = 20 * time.Second
			cut[simnet.Flow{From: f.ID(), To: leader.ID()}] = 20 * time.Second
		}
		t.net.SetLatency(cut)
		time.Sleep(silence)
		for _, n := range nodes {
			require.GreaterOrEqual(t, n.Requests.Staleness(), silence)
		}
	})
}

// Reports need no requests, so little more than Raft's idle messages and the probes of gossip is left.
func TestSettledClusterSendsFewRequests(t *testing.T) {
	const seconds, requestsPerSecond = 120, 5 // A request for each report would alone be 6.
	simulate(t, func(t *sim) {
		var writes atomic.Int64
		t.hooks = func(_ string, h *cluster.Hooks) { h.Network = countingNetwork{h.Network, &writes} }
		startCluster(t, func(c *cluster.Config) { c.ElectionTimeout = electionTimeout })
		time.Sleep(settledTime)
		before := writes.Load()
		time.Sleep(seconds * time.Second)
		require.Less(t, writes.Load()-before, int64(seconds*requestsPerSecond))
	})
}

// Both ends notice a path that fails in one direction, although the reports of the other direction
// would still arrive. The phases cover the life of one request.
func TestSettledClusterNoticesOneWayFaults(t *testing.T) {
	faults := map[string]func(*simnet.Net, ...simnet.Flow){
		"packets":     func(n *simnet.Net, flows ...simnet.Flow) { n.Cut(false, flows...) },
		"connections": (*simnet.Net).SetFirewall,
	}
	for name, inject := range faults {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := startSlowCluster(t, 3)
				from, to := c.rest[0], c.rest[1]
				for phase := range 5 {
					time.Sleep(settledTime + time.Duration(phase)*6200*time.Millisecond)
					require.Empty(t, c.leader.Roster.Reports()[from.ID()].Fitness.CannotReach)
					inject(t.net, simnet.Flow{From: from.ID(), To: to.ID()})
					time.Sleep(electionTimeout + settledDelay)
					require.Equal(t, []string{to.ID()}, c.leader.Roster.Reports()[from.ID()].Fitness.CannotReach)
					require.Equal(t, name == "packets", len(c.leader.Roster.Reports()[to.ID()].Fitness.CannotReach) > 0)
					for _, n := range c.nodes {
						require.Len(t, memberIDs(n), 3, "the leader relays the reports to %s", n.ID())
					}
					inject(t.net)
				}
			})
		})
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// startLinkedCluster returns a cluster whose nodes no longer count as just started.
func startLinkedCluster(t *sim, size int) *slowCluster {
	c := startSlowCluster(t, size)
	time.Sleep(3 * electionTimeout)
	return c
}

func linkOf(a, b *testNode) []simnet.Flow { return flowsBetween(a, []*testNode{b}) }

// elections returns the number of terms since the cluster was started.
func (c *slowCluster) elections() (n int) {
	for _, node := range c.nodes {
		if !node.down {
			n = max(n, int(node.Roster.CurrentTerm()-c.term))
		}
	}
	return n
}

func TestLeaderWithBrokenLinkHandsOver(t *testing.T) {
	for name, inject := range map[string]func(net *simnet.Net, out, in simnet.Flow){
		"silent":            func(net *simnet.Net, out, in simnet.Flow) { net.Cut(false, out, in) },
		"refused":           func(net *simnet.Net, out, in simnet.Flow) { net.Cut(true, out, in) },
		"outbound packets":  func(net *simnet.Net, out, _ simnet.Flow) { net.Cut(false, out) },
		"inbound packets":   func(net *simnet.Net, _, in simnet.Flow) { net.Cut(false, in) },
		"outbound firewall": func(net *simnet.Net, out, _ simnet.Flow) { net.SetFirewall(out) },
		"inbound firewall":  func(net *simnet.Net, _, in simnet.Flow) { net.SetFirewall(in) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := startLinkedCluster(t, 3)
				cut, third := c.rest[0], c.rest[1]
				flows := linkOf(c.leader, cut)
				inject(t.net, flows[0], flows[1])
				// A scrape waits for three election timeouts, and may be up to two seconds old by now.
				ctx, cancel := context.WithTimeout(t.Context(), 3*electionTimeout-2*time.Second)
				defer cancel()
				_, err := cut.write(ctx, 1)
				require.NoError(t, err)
				time.Sleep(time.Minute)
				require.True(t, third.Roster.IsLeader())
				require.Equal(t, 1, c.elections())
				require.NoError(t, cut.Ready())
				require.Equal(t, []health.Reason{health.BrokenLink}, append(c.leader.degraded(), cut.degraded()...), "one end reports the link")
				require.Empty(t, third.degraded())
			})
		})
	}
}

func TestSharedLinkFaultsMoveNothing(t *testing.T) {
	for name, tc := range map[string]struct {
		size  int
		flows func(c *slowCluster) []simnet.Flow
	}{
		"silent follower":   {3, func(c *slowCluster) []simnet.Flow { return flowsBetween(c.rest[0], []*testNode{c.leader, c.rest[1]}) }},
		"between followers": {3, func(c *slowCluster) []simnet.Flow { return linkOf(c.rest[0], c.rest[1]) }},
		"no voter has all links": {5, func(c *slowCluster) []simnet.Flow {
			return slices.Concat(linkOf(c.leader, c.rest[0]), linkOf(c.rest[1], c.rest[2]), linkOf(c.rest[2], c.rest[3]))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := startLinkedCluster(t, tc.size)
				for round := range 3 { // The nodes notice the start and the end at different times.
					t.net.Cut(false, tc.flows(c)...)
					time.Sleep(40*time.Second + time.Duration(round)*1300*time.Millisecond)
					t.net.Cut(false)
					time.Sleep(40 * time.Second)
				}
				require.Zero(t, c.elections())
			})
		})
	}
}

func TestDeadFollowerIsNoBrokenLink(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startLinkedCluster(t, 5)
		c.kill(c.rest[0])
		time.Sleep(time.Minute)
		require.Zero(t, c.elections())
		require.Empty(t, c.leader.degraded())

		// Nor does it make the voters look alike.
		t.net.Cut(false, slices.Concat(linkOf(c.leader, c.rest[1]), linkOf(c.rest[1], c.rest[2]))...)
		time.Sleep(2 * time.Minute)
		require.True(t, c.rest[3].Roster.IsLeader())
		require.Equal(t, 1, c.elections())
	})
}

func TestTwoBrokenLinksCauseOneTransfer(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startLinkedCluster(t, 5)
		t.net.Cut(false, slices.Concat(linkOf(c.leader, c.rest[0]), linkOf(c.rest[1], c.rest[2]))...)
		time.Sleep(2 * time.Minute)
		require.True(t, c.rest[3].Roster.IsLeader())
		require.Equal(t, 1, c.elections())
		c.requireReadyFor(time.Second, c.nodes...)
	})
}

func TestFlappingLinkCausesOneTransfer(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startLinkedCluster(t, 3)
		for i, seconds := range []time.Duration{2, 4, 7, 12, 20, 45, 12, 30, 7, 45} {
			t.net.Cut(i%2 == 0, linkOf(c.leader, c.rest[0])...)
			time.Sleep(seconds * time.Second)
			t.net.Cut(false)
			time.Sleep(seconds * time.Second)
		}
		require.Equal(t, 1, c.elections())
	})
}

// Each leader in turn loses its link to the same follower.
func TestLinksThatFailInTurnBackOff(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startLinkedCluster(t, 3)
		for range 7 {
			leader, _ := leaderOf(t, c.nodes)
			t.net.Cut(false, linkOf(leader, c.rest[0])...)
			time.Sleep(35 * time.Second)
			t.net.Cut(false)
			time.Sleep(30 * time.Second)
		}
		require.Equal(t, 3, c.elections(), "after its second transfer, the first leader is held")
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/storage"
)

// A new node is added, catches up and is promoted. A node of another cluster is not added.
func TestJoinLater(t *testing.T) {
	simulate(t, func(t *sim) {
		first := startNode(t, cluster.Config{NodeID: "a"})
		first.waitReady()
		first.writeMany(0, 20)
		second := startNode(t, cluster.Config{NodeID: "b", Peers: []string{first.Roster.Address()}})
		second.waitReady()
		second.waitCount(20)
		require.Eventually(t, func() bool {
			for _, s := range first.Reporter.PollMembers(t.Context()) {
				if s.ID == "b" {
					return s.Voter
				}
			}
			return false
		}, 60*time.Second, 50*time.Millisecond)
		second.mustWrite(20)

		foreign := startNode(t, cluster.Config{NodeID: "c"})
		foreign.waitReady()
		foreign.stop()
		foreign.cfg.Peers = []string{first.Roster.Address()}
		foreign.start()
		foreign.waitReady()
		require.NotEqual(t, first.ClusterID(), foreign.ClusterID())
		// Wait for longer than the leader's membership interval.
		require.Never(t, func() bool {
			return len(first.Reporter.PollMembers(t.Context())) != 2 || len(foreign.Reporter.PollMembers(t.Context())) != 1
		}, 1500*time.Millisecond, 100*time.Millisecond)
	})
}

// A node starts with the data of another cluster, but with the ID and the address of a voter of
// this one. The leader must not append to its log: that would destroy writes which the other
// cluster has acknowledged, and the node would count as a voter without having this cluster's
// state.
func TestLeaderOfAnotherCluster(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		leader.writeMany(0, 20)
		lost := rest[0]
		own := startNode(t, cluster.Config{NodeID: lost.ID()})
		own.waitReady()
		own.mustWrite(1000)
		require.NotEqual(t, leader.ClusterID(), own.ClusterID())
		own.stop()
		own.cfg.ListenAddress = lost.ListenAddress()
		lost.crash()
		own.start()
		own.waitReady()

		require.Never(t, func() bool { return own.count() != 1 || own.Ready() != nil }, 5*time.Second, 20*time.Millisecond)
		own.mustWrite(1001)
		id, _ := own.Roster.Leader()
		require.Equal(t, own.ID(), id)
		for _, n := range []*testNode{leader, rest[1]} {
			n.mustWrite(30)
			n.waitCount(21)
		}
		leader.eventually("only the node of the other cluster is unreachable", func() bool {
			return !slices.ContainsFunc(leader.Reporter.PollMembers(t.Context()), func(s peers.Status) bool {
				return (s.ID == own.ID()) != (s.Role == peers.RoleUnreachable)
			})
		})
	})
}

// If two live nodes have the same ID, the conflict is reported and the newer node does not take
// over.
func TestDuplicateNodeID(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		_, rest := leaderOf(t, nodes)
		victim := rest[0]
		before := victim.Roster.Address()
		duplicate := startNode(t, cluster.Config{NodeID: victim.ID(), BootstrapExpect: 3, Peers: []string{nodes[0].Roster.Address(), nodes[1].Roster.Address()}})
		require.Eventually(t, func() bool {
			for _, n := range append(nodes, duplicate) {
				if n.metric("deucalion_gossip_node_id_conflicts_total") > 0 {
					return true
				}
			}
			return false
		}, 60*time.Second, 10*time.Millisecond)
		for i, n := range nodes {
			n.mustWrite(i)
			if n == victim {
				continue
			}
			n.eventually("the original node responds at its address", func() bool {
				return slices.ContainsFunc(n.Reporter.PollMembers(t.Context()), func(s peers.Status) bool {
					return s.ID == victim.ID() && s.Address == before && s.Role != peers.RoleUnreachable
				})
			})
		}
		require.Error(t, duplicate.Ready())
		require.Zero(t, duplicate.count())
	})
}

// A new node joins with the address that another member used to have, as happens with pods. The
// Raft configuration still lists the other member at that address.
func TestJoinWithReusedAddress(t *testing.T) {
	simulate(t, func(t *sim) {
		p := newProxy(t) // The proxy owns the reused address.
		address := p.ln.Addr().String()
		a := startNode(t, cluster.Config{NodeID: "a"})
		a.waitReady()
		join := func(id string) *testNode {
			n := startNodeWith(t, cluster.Config{NodeID: id, AdvertiseAddress: address, Peers: []string{a.Roster.Address()}}, 0, storage.Options{}, p)
			a.waitVoter(id)
			n.waitReady()
			return n
		}
		b := join("b")
		b.crash()
		b.cfg.AdvertiseAddress, b.proxy = "", nil
		b.restart([]*testNode{a, b})
		b.waitReady()
		require.NotEqual(t, address, b.Roster.Address())

		c := join("c")
		nodes := []*testNode{a, b, c}
		for i, n := range nodes {
			n.mustWrite(i)
			// The address must also resolve without gossip.
			require.Equal(t, address, n.ConfiguredAddress("c"))
			for _, s := range n.Reporter.PollMembers(t.Context()) {
				if s.ID == "c" {
					require.Equal(t, address, s.Address)
				}
			}
		}
		a.transfer("c")
		for i, n := range nodes {
			n.mustWrite(3 + i)
			n.waitReady()
		}
		for _, n := range nodes {
			n.waitCount(6)
		}
	})
}

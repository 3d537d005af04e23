// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// removeDead removes a dead node. Like an operator, it retries while the removal is rejected.
func (n *testNode) removeDead(id string) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		r, err := n.Membership.RemovePeer(n.t.Context(), id)
		if err == nil {
			require.NotZero(n.t, r.Index)
			require.False(n.t, r.Running)
			return true
		}
		require.ErrorIs(n.t, err, cluster.ErrRejected)
		return false
	}, 60*time.Second, 100*time.Millisecond)
}

// voting reports whether node id is a voter and whether it is a member, according to n.
func (n *testNode) voting(id string) (voter, member bool) {
	for _, s := range n.Reporter.PollMembers(n.t.Context()) {
		if s.ID == id {
			return s.Voter, true
		}
	}
	return false, false
}

func (n *testNode) waitVoter(id string) {
	n.t.Helper()
	require.Eventually(n.t, func() bool { v, _ := n.voting(id); return v }, 60*time.Second, 20*time.Millisecond)
}

// requireStaysOut requires that the running node n is not added again, and knows why.
func (n *testNode) requireStaysOut(member *testNode) {
	n.t.Helper()
	time.Sleep(20 * time.Second)
	require.NotContains(n.t, member.Roster.Servers(), n.ID())
	require.ErrorContains(n.t, n.Ready(), "to add it again, move its data directory aside")
}

// waitGone waits until no running node lists id as a member.
func waitGone(t testing.TB, nodes []*testNode, id string) {
	t.Helper()
	for _, n := range nodes {
		if n.down {
			continue
		}
		require.Eventually(t, func() bool { _, m := n.voting(id); return !m }, 60*time.Second, 20*time.Millisecond, "node %s", n.ID())
	}
}

// requireEqualData runs a consistency check through n and requires that all members have the same
// data.
func requireEqualData(t testing.TB, n *testNode, members int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	r, err := n.Digest(ctx, nil)
	require.NoError(t, err)
	require.Equal(t, consistency.Equal, r.Result, "%+v", r)
	require.Len(t, r.Nodes, members)
}

// Shrinks a cluster to one node by removing live nodes: first a follower, through its own API, and
// finally the leader.
func TestRemoveLivePeers(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, shortRecovery)
		leader, rest := leaderOf(t, nodes)
		leader.writeMany(0, 10)
		_, err := rest[0].Membership.RemovePeer(t.Context(), "n9")
		require.ErrorIs(t, err, cluster.ErrUnknownNode)

		gone := rest[0]
		r, err := gone.Membership.RemovePeer(t.Context(), gone.ID())
		require.NoError(t, err)
		require.True(t, r.Running)
		require.NotZero(t, r.Index)
		require.ElementsMatch(t, []string{leader.ID(), rest[1].ID()}, r.Voters)
		require.ErrorIs(t, gone.Ready(), cluster.ErrStopped)
		require.ErrorContains(t, gone.Ready(), "removed from the cluster")
		_, err = gone.write(t.Context(), 10)
		require.ErrorIs(t, err, cluster.ErrStopped)

		// The removed node must not be added again. Adding and promoting another node proves that
		// the leader has reconciled the membership several times.
		fourth := startNode(t, cluster.Config{NodeID: "n3", Peers: []string{leader.Roster.Address()}, RecoveryWait: shortWait})
		leader.waitVoter("n3")
		_, member := leader.voting(gone.ID())
		require.False(t, member)

		for _, n := range []*testNode{rest[1], fourth} {
			_, err = leader.Membership.RemovePeer(t.Context(), n.ID())
			require.NoError(t, err)
		}
		leader.writeMany(10, 20)
		leader.waitReady()
		_, err = leader.Membership.RemovePeer(t.Context(), leader.ID())
		require.ErrorIs(t, err, cluster.ErrRejected)
		require.ErrorContains(t, err, "only voter")

		// The removed node stays out after a restart, until its data directory is empty.
		gone.stop()
		gone.restart([]*testNode{leader})
		gone.requireStaysOut(leader)
		gone.stop()
		gone.wipe()
		gone.restart([]*testNode{leader})
		leader.waitVoter(gone.ID())
		gone.waitReady()
		gone.waitCount(20)

		// Remove the leader.
		r, err = leader.Membership.RemovePeer(t.Context(), leader.ID())
		require.NoError(t, err)
		require.Equal(t, []string{gone.ID()}, r.Voters)
		require.ErrorIs(t, leader.Ready(), cluster.ErrStopped)
		gone.writeMany(20, 30)
		require.Len(t, gone.Reporter.PollMembers(t.Context()), 1)
	})
}

// Without a quorum, a removal fails with an error that names the remedy.
func TestRemovePeerWithoutQuorum(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		rest[0].stop()
		rest[1].crash()
		leader.eventually("the leader notices the loss of quorum", func() bool { return strings.Contains(fmt.Sprint(leader.Ready()), "1 of 3 voters") })
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := leader.Membership.RemovePeer(ctx, rest[0].ID())
		require.ErrorIs(t, err, cluster.ErrNoLeader)
		require.ErrorContains(t, err, "start the other nodes with their data")
		require.ErrorContains(t, err, "a removal needs a quorum, but only 1 of 3 voters are available")
		require.Equal(t, 1, strings.Count(err.Error(), ";"), "one cause and one remedy: %v", err)
		require.Len(t, leader.Reporter.PollMembers(t.Context()), 3)
	})
}

// A removal is rejected if one of the two remaining voters has lost its Raft state. If the leader
// then died, no other could be elected.
func TestRemovePeerNeverBelowTheQuorum(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) { c.RecoveryWait = time.Hour })
		leader, rest := leaderOf(t, nodes)
		leader.writeMany(0, 5)
		rest[0].crash()
		rest[0].wipe()
		rest[0].restart(nodes)
		rest[0].waitReady()
		rest[1].stop()
		require.Eventually(t, func() bool {
			_, err := rest[0].Membership.RemovePeer(t.Context(), rest[1].ID())
			require.ErrorIs(t, err, cluster.ErrRejected)
			return strings.Contains(err.Error(), "only 1 of 2 voters could vote")
		}, 30*time.Second, 100*time.Millisecond)
		require.Len(t, leader.Reporter.PollMembers(t.Context()), 3)
		leader.mustWrite(5)
	})
}

// The other remaining voter follows the leader but accepts no entries, so the removal reaches only
// the leader's log. It must not be reported as done.
func TestRemovePeerIsNotDoneBeforeItIsCommitted(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, rest := leaderOf(t, nodes)
		gone, full := rest[0], rest[1]
		leader.mustWrite(0)
		gone.crash()
		leader.eventually("the crashed node is reported dead", func() bool {
			for _, s := range leader.Reporter.PollMembers(t.Context()) {
				if s.ID == gone.ID() {
					return !s.Alive && s.Role == peers.RoleUnreachable
				}
			}
			return false
		})
		free[full.ID()].Store(minFree / 4)
		full.waitDisk("critical")
		var err error
		leader.eventually("the removal is no longer rejected", func() bool {
			_, err = leader.Membership.RemovePeer(t.Context(), gone.ID())
			return !errors.Is(err, cluster.ErrRejected)
		})
		if _, member := full.voting(gone.ID()); member { // The full node has not received the removal.
			require.ErrorIs(t, err, cluster.ErrNoLeader)
		}

		free[full.ID()].Store(10 * minFree)
		leader.eventually("the removal succeeds", func() bool {
			_, err := full.Membership.RemovePeer(t.Context(), gone.ID())
			return err == nil || errors.Is(err, cluster.ErrUnknownNode)
		})
		waitGone(t, nodes, gone.ID())
	})
}

// A node that was down during its removal stays out, also after all others have restarted.
func TestRemovalOutlastsRestarts(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		nodes[2].crash()
		nodes[0].removeDead("n2")
		nodes[0].stop()
		nodes[1].stop()
		for _, n := range nodes {
			n.restart(nodes)
		}
		nodes[0].waitReady()
		nodes[2].requireStaysOut(nodes[0])
	})
}

// A pod that leaves so that the others keep their quorum may only be restarting.
func TestSuspendedPeerRejoins(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		_, err := nodes[2].Membership.SuspendPeer(t.Context(), "n2")
		require.NoError(t, err)
		waitGone(t, nodes[:2], "n2")
		nodes[2].stop()
		nodes[2].restart(nodes)
		nodes[0].waitVoter("n2")
	})
}

// A dead node is removed through a follower, and the other two keep working. The node later
// rejoins with an empty directory, at once or after an attempt with its old data.
func TestRemovedPeerRejoins(t *testing.T) {
	for name, wiped := range map[string]bool{"with old data": false, "empty": true} {
		t.Run(name, func(t *testing.T) { simulate(t, func(t *sim) { testRemoveAndRejoin(t, wiped) }) })
	}
}

func testRemoveAndRejoin(t *sim, wiped bool) {
	nodes := startCluster(t, shortRecovery)
	leader, rest := leaderOf(t, nodes)
	gone, other := rest[0], rest[1]
	leader.writeMany(0, 20)
	gone.waitCount(20)
	gone.crash()
	other.removeDead(gone.ID())
	waitGone(t, nodes, gone.ID())
	_, err := other.Membership.RemovePeer(t.Context(), gone.ID())
	require.ErrorIs(t, err, cluster.ErrUnknownNode)
	other.writeMany(20, 40)
	leader.transfer("") // Two voters can still elect a leader.
	leader.writeMany(40, 50)
	require.Len(t, leader.Reporter.PollMembers(t.Context()), 2)
	requireEqualData(t, leader, 2)

	// The removed node still considers itself a voter, but must not be able to disrupt the cluster
	// with elections.
	for _, n := range []*testNode{leader, other} {
		n.HoldTransfer(true) // Keeps the leader from adding the node for now.
	}
	if wiped {
		gone.wipe()
	}
	gone.restart(nodes)
	if wiped {
		require.Never(t, func() bool { return gone.recovering() == "" }, 3*shortWait, 20*time.Millisecond,
			"a wiped node must not vote, because it could elect a node that has missed the removal")
	}
	require.Eventually(t, func() bool {
		term := other.metric("deucalion_raft_term")
		time.Sleep(3 * electionTimeout)
		return other.metric("deucalion_raft_term") == term
	}, 60*time.Second, time.Millisecond)
	_, member := other.voting(gone.ID())
	require.False(t, member)
	for _, n := range []*testNode{leader, other} {
		n.HoldTransfer(false)
	}
	if !wiped {
		gone.requireStaysOut(leader)
		gone.stop()
		gone.wipe()
		gone.restart(nodes)
	}
	leader.waitVoter(gone.ID())
	gone.waitReady()
	gone.waitCount(50)
	require.Empty(t, gone.recovering())
	requireEqualData(t, gone, 3)

	// The rejoined node counts toward the quorum again.
	leader, _ = leaderOf(t, nodes)
	require.NotSame(t, gone, leader)
	leader.crash()
	gone.mustWrite(50)
}

// AwaitAll and Digest include a new member even when they are called on a lagging follower that
// does not know of that member yet.
func TestLaggingFollowerIncludesNewMember(t *testing.T) {
	simulate(t, func(t *sim) {
		a := startNode(t, cluster.Config{NodeID: "a"})
		a.waitReady()
		join := func(id string, p *proxy) *testNode {
			cfg := cluster.Config{NodeID: id, Peers: []string{a.Roster.Address()}}
			if p != nil {
				cfg.AdvertiseAddress = p.ln.Addr().String()
			}
			n := startNodeWith(t, cfg, 0, storage.Options{}, p)
			a.waitVoter(id)
			n.waitReady()
			return n
		}
		p := newProxy(t)
		b, nodes := join("b", p), []*testNode{a, join("c", nil)}
		p.rejectRaft.Store(true)
		p.block()
		p.forwardTo(b.ListenAddress())
		nodes = append(nodes, b, join("d", nil))
		res, err := a.Requests.Propose(t.Context(), entry.EncodeDigest(entry.Digest{ID: "digest", Hurry: true}))
		require.NoError(t, err)

		failed, report := make(chan error, 1), make(chan *protocol.DigestReport, 1)
		go func() {
			_, err := b.Requests.AwaitAll(t.Context(), res.Index, "no such task")
			failed <- err
		}()
		go func() {
			r, _ := b.Digest(t.Context(), nil)
			report <- r
		}()
		require.Never(t, func() bool { return len(failed)+len(report) > 0 }, 300*time.Millisecond, 10*time.Millisecond)
		p.rejectRaft.Store(false)
		err, r := <-failed, <-report
		require.NotNil(t, r)
		for _, n := range nodes {
			require.ErrorContains(t, err, "node "+n.ID())
		}
		require.Len(t, r.Nodes, len(nodes))
		for _, d := range r.Nodes {
			require.NotNil(t, d.Result, "%+v", d)
		}
	})
}

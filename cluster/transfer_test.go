// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// transfer moves the leadership to the voter id, or away from n if id is empty. It retries the
// errors that a busy machine can cause: Raft abandons a transfer after an election timeout, and a
// slow node may not respond in time. An abandoned transfer can still complete, and the nodes may
// also hold an election by themselves.
func (n *testNode) transfer(id string) {
	n.t.Helper()
	for end := time.Now().Add(30 * time.Second); ; {
		err := n.Failover.TransferLeadership(n.t.Context(), id)
		if err == nil && id != "" {
			return
		}
		leader, ok := n.Roster.Leader()
		if ok && (leader == id || id == "" && leader != n.ID()) {
			return
		}
		busy := err == nil || errors.Is(err, cluster.ErrTransfer) || errors.Is(err, cluster.ErrNoLeader) ||
			strings.Contains(err.Error(), "no other voter is alive") || strings.Contains(err.Error(), "does not respond")
		require.True(n.t, busy && time.Now().Before(end), "the leader is %s: %v", leader, err)
		time.Sleep(50 * time.Millisecond)
	}
}

func TestTransferLeadership(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, _ := leaderOf(t, nodes)
		leader.transfer("")
		id, _ := leader.Roster.Leader()
		require.NotEqual(t, leader.ID(), id)
		for i, n := range nodes {
			n.mustWrite(i)
		}
		leader.waitReady()

		// Request a transfer to a specific node through each node. The call returns once that node
		// knows the new leader.
		for i, asked := range nodes {
			_, rest := leaderOf(t, nodes)
			to := rest[i%2]
			asked.transfer(to.ID())
			id, ok := asked.Roster.Leader()
			require.True(t, ok)
			require.Equal(t, to.ID(), id)
			asked.transfer(to.ID()) // The target is already the leader.
			nodes[i].mustWrite(10 + i)
		}
		for _, n := range nodes {
			n.waitCount(6)
		}
	})
}

func TestTransferLeadershipRejected(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		for _, n := range nodes {
			require.ErrorIs(t, n.Failover.TransferLeadership(t.Context(), "n9"), cluster.ErrUnknownNode)
		}
		rest[0].crash()
		for _, n := range []*testNode{leader, rest[1]} {
			err := n.Failover.TransferLeadership(t.Context(), rest[0].ID())
			require.ErrorIs(t, err, cluster.ErrRejected)
			require.ErrorContains(t, err, "does not respond")
		}
		leader.mustWrite(1)

		leader.crash()
		rest[0].restart(nodes)
		rest[1].crash()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		require.ErrorIs(t, rest[0].Failover.TransferLeadership(ctx, ""), cluster.ErrNoLeader)

		alone := startNode(t, cluster.Config{})
		alone.waitReady()
		require.ErrorIs(t, alone.Failover.TransferLeadership(t.Context(), ""), cluster.ErrRejected)
		alone.mustWrite(1)
	})
}

// A leader task would otherwise report a failure during each slow transfer.
func TestProposeAsLeaderAwaitsTransfer(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		t.net.SetLatency(linksOf(followers[0], nodes, 20*time.Millisecond))
		transferred := make(chan error, 1)
		go func() { transferred <- leader.Failover.TransferLeadership(t.Context(), followers[0].ID()) }()
		require.Eventually(t, func() bool {
			return errors.Is(leader.Offer(t.Context()), raft.ErrLeadershipTransferInProgress)
		}, time.Second, time.Millisecond)
		_, err := leader.Requests.ProposeAsLeader(t.Context(), entry.EncodeNoop())
		require.ErrorContains(t, err, "not the leader")
		require.False(t, leader.Roster.IsLeader())
		require.NoError(t, <-transferred)
	})
}

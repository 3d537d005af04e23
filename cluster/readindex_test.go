// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// A read on any node sees the writes that any other node has acknowledged.
func TestReadIndexSeesEarlierWrites(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		for i := range 60 {
			nodes[i%3].mustWrite(i)
			r := nodes[(i+1)%3]
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			index, err := r.Requests.ReadIndex(ctx)
			require.NoError(t, err)
			require.NoError(t, r.fsm.Wait(ctx, index))
			require.Equal(t, i+1, r.count())
			cancel()
		}
	})
}

// A partitioned leader neither returns a read index nor acknowledges a write, even before Raft
// makes it step down, because another leader may already exist.
func TestLeaderWithoutMajority(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		asked := 0
		for round := range 5 {
			leader, rest := leaderOf(t, nodes)
			t.net.Cut(true, flowsBetween(leader, rest)...)
			term, leads := leader.LeadingTerm()
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			wrote := make(chan error, 1)
			go func() {
				_, err := leader.write(ctx, round)
				wrote <- err
			}()
			_, err := leader.Requests.ReadIndex(ctx)
			require.ErrorIs(t, err, cluster.ErrNoLeader, "read index on partitioned leader %s", leader.ID())
			require.ErrorIs(t, <-wrote, cluster.ErrNoLeader, "write on partitioned leader %s", leader.ID())
			cancel()
			if now, ok := leader.LeadingTerm(); leads && ok && now == term {
				asked++
			}
			t.net.Cut(false)
			// Once this write is acknowledged, the outcome of the first attempt is final.
			leader.mustWrite(round)
		}
		require.NotZero(t, asked, "every leader stepped down before the requests finished, so the test proved nothing")
		for _, n := range nodes {
			n.waitCount(5)
		}
	})
}

// flowsBetween returns the network flows between n and the others, in both directions.
func flowsBetween(n *testNode, others []*testNode) (cuts []simnet.Flow) {
	for _, o := range others {
		cuts = append(cuts, simnet.Flow{From: n.ID(), To: o.ID()}, simnet.Flow{From: o.ID(), To: n.ID()})
	}
	return cuts
}

// ConfirmLeader succeeds only on a leader that reaches a quorum.
func TestConfirmLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		require.NoError(t, leader.Requests.ConfirmLeader(t.Context()))
		require.ErrorIs(t, rest[0].Requests.ConfirmLeader(t.Context()), cluster.ErrNoLeader)
		rest[0].stop()
		require.NoError(t, leader.Requests.ConfirmLeader(t.Context()))
		rest[1].crash()
		require.ErrorIs(t, leader.Requests.ConfirmLeader(t.Context()), cluster.ErrNoLeader, "the leader must not be confirmed, whether or not it has noticed the loss of quorum")
	})
}

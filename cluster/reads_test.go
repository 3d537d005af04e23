// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// timeRead returns how long n takes to catch up for a linearizable read.
func (n *testNode) timeRead() time.Duration {
	start := time.Now()
	ctx, cancel := context.WithTimeout(n.t.Context(), 10*time.Second)
	defer cancel()
	index, err := n.Requests.ReadIndex(ctx)
	assert.NoError(n.t, err)
	assert.NoError(n.t, n.fsm.Wait(ctx, index))
	return time.Since(start)
}

// Raft's timer would take 10 to 20 ms, whether or not the follower has the entry when the read begins.
func TestFollowerReadNeedsNoTimer(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		c.slowDisks(func() time.Duration { return 2 * time.Millisecond }, c.rest[1])
		for i := range 20 {
			time.Sleep(100 * time.Millisecond)
			c.leader.mustWrite(i)
			reader := c.rest[i%2]
			require.Less(t, reader.timeRead(), 5*time.Millisecond)
			require.Equal(t, i+1, reader.count())
		}
	})
}

// A follower's request confirms the leader if the two are a quorum. Concurrent reads share it.
func TestFollowerReadRoundTrips(t *testing.T) {
	t.Run("three voters", func(t *testing.T) { testRoundTrips(t, 3, 1) })
	t.Run("five voters", func(t *testing.T) { testRoundTrips(t, 5, 2) })
}

func testRoundTrips(t *testing.T, voters, roundTrips int) {
	const roundTrip = 40 * time.Millisecond
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, voters)
		latencies := map[simnet.Flow]time.Duration{}
		for _, flow := range flowsBetween(c.leader, c.rest) {
			latencies[flow] = roundTrip / 2
		}
		t.net.SetLatency(latencies)
		fastest := time.Hour // Some reads first wait for a round of the node's own.
		for range 10 {
			fastest = min(fastest, c.rest[0].timeRead())
			time.Sleep(3 * roundTrip)
		}
		require.Equal(t, roundTrips, int(fastest/roundTrip))

		const rounds = "deucalion_cluster_read_index_rounds_total"
		before := c.leader.metric(rounds)
		var readers sync.WaitGroup
		for range 200 {
			readers.Go(func() { c.rest[0].timeRead() })
		}
		readers.Wait()
		require.InDelta(t, 5, c.leader.metric(rounds)-before, 4)
	})
}

// With five voters, the leader and one follower are a minority.
func TestFollowerDoesNotConfirmLeaderOfMinority(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 5)
		follower, majority := c.rest[0], c.rest[1:]
		t.net.Cut(false, append(flowsBetween(c.leader, majority), flowsBetween(follower, majority)...)...)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := follower.Requests.ReadIndex(ctx)
		require.ErrorIs(t, err, cluster.ErrNoLeader)
		require.True(t, c.leader.Roster.IsLeader(), "the leader has stepped down, so the test proved nothing")
	})
}

func TestFullFollowerKnowsThatItCannotCatchUp(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, rest := leaderOf(t, nodes)
		full := rest[0]
		free[full.ID()].Store(minFree / 4)
		full.waitDisk("critical")
		full.eventually("the node leaves the samples to the others", full.DiskSpare)
		index := leader.mustWrite(0)
		time.Sleep(50 * time.Millisecond)
		require.ErrorIs(t, full.Requests.CannotCatchUp(index), cluster.ErrDiskFull)
		require.NoError(t, rest[1].Requests.CannotCatchUp(index+1))

		free[full.ID()].Store(2 * minFree)
		full.waitCount(1)
		require.NoError(t, full.Requests.CannotCatchUp(index+100))
	})
}

func TestLaggingFollowerKnowsThatItCannotCatchUp(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		lagging, resume := c.rest[0], time.Now().Add(15*time.Second)
		c.slowDisks(func() time.Duration { return time.Until(resume) }, lagging)
		index := c.leader.mustWrite(0)
		time.Sleep(5 * time.Second)
		require.NoError(t, lagging.Requests.CannotCatchUp(index), "a read waits for a short stall")
		time.Sleep(8 * time.Second)
		require.ErrorContains(t, lagging.Requests.CannotCatchUp(index), "behind the leader for")
		lagging.waitCount(1)
		require.NoError(t, lagging.Requests.CannotCatchUp(index+100))
	})
}

// A transfer that meets a write must not wait for the pause in the replication to an idle follower.
func TestTransferPausesRequestsBriefly(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		for i := range 12 {
			leader, rest := leaderOf(t, c.nodes)
			to := rest[i%2]
			// The other follower commits the write while the successor is still syncing it.
			c.slowDisks(func() time.Duration { return 0 }, c.nodes...)
			c.slowDisks(func() time.Duration { return 5 * time.Millisecond }, to)
			leader.mustWrite(2 * i)
			start := time.Now()
			var clients sync.WaitGroup
			for _, n := range c.nodes {
				clients.Go(func() {
					time.Sleep(2 * time.Millisecond)
					n.timeRead()
				})
			}
			require.NoError(t, leader.Failover.TransferLeadership(t.Context(), to.ID()))
			leader.mustWrite(2*i + 1)
			clients.Wait()
			require.Less(t, time.Since(start), 200*time.Millisecond)
			time.Sleep(3 * time.Second)
		}
	})
}

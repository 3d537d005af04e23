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

func TestClientsFailFastWithoutQuorum(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		survivor := c.rest[0]
		c.kill(c.leader)
		c.kill(c.rest[1])
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		client := cluster.FailFast(ctx)

		start := time.Now()
		_, err := survivor.write(client, 1)
		require.ErrorIs(t, err, cluster.ErrNoLeader)
		require.ErrorContains(t, err, "reaches no quorum")
		require.InDelta(t, 10, time.Since(start).Seconds(), 2, "the first write must wait for the nodes to return")

		start = time.Now()
		_, err = survivor.write(client, 2)
		require.ErrorIs(t, err, cluster.ErrNoLeader)
		_, err = survivor.Requests.ReadIndex(client)
		require.ErrorIs(t, err, cluster.ErrNoLeader)
		require.ErrorIs(t, survivor.Failover.TransferLeadership(client, ""), cluster.ErrNoLeader)
		require.Less(t, time.Since(start), 100*time.Millisecond)

		_, err = survivor.write(ctx, 3)
		require.ErrorIs(t, err, context.DeadlineExceeded, "other callers wait for their deadline")
	})
}

func TestElectionFailsNoClientWrite(t *testing.T) {
	for name, syncTime := range map[string]time.Duration{"fast disks": 0, "slow disks": 500 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := startSlowCluster(t, 3)
				c.slowDisks(func() time.Duration { return syncTime }, c.rest...)
				host, _ := c.hosts.Load(c.leader.ID())
				host.(*simnet.Host).Pause(30 * time.Second)
				ctx, cancel := context.WithTimeout(cluster.FailFast(t.Context()), time.Minute)
				defer cancel()
				for i := range 40 {
					_, err := c.rest[i%2].write(ctx, i)
					require.NoError(t, err)
					time.Sleep(100 * time.Millisecond)
				}
			})
		})
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
)

// syncs returns the number of writes to the node's log.
func (n *testNode) syncs() (count int) {
	families, err := n.cfg.Registerer.(*prometheus.Registry).Gather()
	require.NoError(n.t, err)
	for _, f := range families {
		if f.GetName() == "deucalion_raft_log_write_duration_seconds" {
			count = int(f.Metric[0].GetHistogram().GetSampleCount())
		}
	}
	require.NotZero(n.t, count)
	return count
}

// A follower that is not needed for the quorum syncs its log less often. That delays neither its
// reads nor any writes.
func TestSlowerFollowerSyncsLess(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := leaderOf(t, startCluster(t, nil))
		near, far := followers[0], followers[1]
		t.net.SetLatency(map[simnet.Flow]time.Duration{{From: leader.ID(), To: far.ID()}: 200 * time.Microsecond})

		ctx, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stop()
		written, longest := 0, time.Duration(0)
		writer.Go(func() {
			for ; ctx.Err() == nil; written++ {
				start := time.Now()
				_, err := leader.write(t.Context(), written)
				assert.NoError(t, err)
				longest = max(longest, time.Since(start))
			}
		})

		nearBefore, farBefore := near.syncs(), far.syncs()
		time.Sleep(300 * time.Millisecond)
		require.Less(t, 2*(far.syncs()-farBefore), near.syncs()-nearBefore)

		for i := range 10 {
			time.Sleep(time.Duration(i) * time.Millisecond)
			index, err := far.ReadIndex(ctx)
			require.NoError(t, err)
			start := time.Now()
			require.NoError(t, far.fsm.Wait(ctx, index))
			require.Less(t, time.Since(start), 5*time.Millisecond, "a linearizable read must not wait for the follower's next batch")
		}

		t.net.Cut(false, simnet.Flow{From: leader.ID(), To: near.ID()})
		farBefore = far.syncs()
		time.Sleep(200 * time.Millisecond)
		require.Greater(t, far.syncs()-farBefore, 80, "the follower must sync at full rate once the quorum depends on it")
		t.net.Cut(false)
		stop()
		writer.Wait()
		require.Less(t, longest, 15*time.Millisecond)
		near.waitCount(written)
		far.waitCount(written)
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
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
			require.Zero(t, followers[0].Reports()[leader.ID()].Candidacy.Stalled)
		}
	})
}

func TestSettledClusterStaysInformed(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		var value, reads atomic.Int64
		leader.PublishAttribute("value", func() any {
			reads.Add(1)
			return value.Load()
		})
		time.Sleep(30 * time.Second)

		reads.Store(0)
		for i := range 100 {
			time.Sleep(300 * time.Millisecond)
			leader.mustWrite(i)
			for _, n := range nodes {
				require.Less(t, time.Since(n.LastLeaderContact()), 1100*time.Millisecond)
			}
		}
		require.Less(t, reads.Load(), int64(70), "the peers must share the checks for changes")

		index := leader.mustWrite(-1)
		time.Sleep(1100 * time.Millisecond)
		require.GreaterOrEqual(t, followers[0].Reports()[leader.ID()].CommitIndex, index)
		want := strconv.FormatInt(value.Add(1), 10)
		time.Sleep(1100 * time.Millisecond)
		require.Equal(t, want, string(followers[0].Reports()[leader.ID()].Told["value"]))

		time.Sleep(30 * time.Second)
		cut := map[simnet.Flow]time.Duration{}
		for _, f := range followers {
			cut[simnet.Flow{From: leader.ID(), To: f.ID()}], cut[simnet.Flow{From: f.ID(), To: leader.ID()}] = 20*time.Second, 20*time.Second
		}
		t.net.SetLatency(cut)
		time.Sleep(3 * time.Second)
		for _, n := range nodes {
			require.GreaterOrEqual(t, n.Staleness(), 3*time.Second, "reports without the leader's quorum prove nothing")
		}
	})
}

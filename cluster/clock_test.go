// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// startWithClocks starts three nodes and returns, by node ID, the variables that control their
// clock offsets in nanoseconds.
func startWithClocks(t *sim) (nodes []*testNode, off map[string]*atomic.Int64) {
	off = map[string]*atomic.Int64{}
	nodes = startCluster(t, func(c *cluster.Config) {
		by := &atomic.Int64{}
		off[c.NodeID] = by
		c.Now = func() time.Time { return time.Now().Add(time.Duration(by.Load())) }
	})
	return nodes, off
}

// clockOffset returns the clock offset of n in the cluster status that other collects.
func (n *testNode) clockOffset(other *testNode) time.Duration {
	for _, s := range other.Reporter.PollMembers(n.t.Context()) {
		if s.ID == n.ID() {
			return time.Duration(s.ClockOffset * float64(time.Second))
		}
	}
	return 0
}

// A node with a wrong clock gives up the leadership and uses the trusted time. It recovers when its
// clock is corrected.
func TestClockOfOneNodeWrong(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, off := startWithClocks(t)
		for _, by := range []time.Duration{2 * time.Hour, -2 * time.Hour} {
			leader, rest := leaderOf(t, nodes)
			for _, n := range []*testNode{rest[0], leader} {
				off[n.ID()].Store(int64(by))
				require.ErrorIs(t, n.Ready(), cluster.ErrClockOff, "a clock jump must be detected immediately")
				for _, o := range nodes {
					if o != n {
						o.waitReady()
					}
				}
				sure, never := n.Clock.Newest()
				require.WithinDuration(t, time.Now().Add(min(by, 0)+peers.MaxAhead), sure, time.Minute)
				require.WithinDuration(t, time.Now().Add(max(by, 0)+peers.MaxAhead), never, time.Minute)
				oldest, newest := n.Clock.OwnTimes()
				require.WithinDuration(t, time.Now(), oldest, time.Minute)
				require.WithinDuration(t, time.Now(), newest, time.Minute)
				require.InDelta(t, by.Seconds(), n.metric("deucalion_cluster_clock_offset_seconds"), 5)
				require.Eventually(t, func() bool {
					id, ok := n.Roster.Leader()
					return ok && id != n.ID()
				}, 60*time.Second, 20*time.Millisecond, "the node with the wrong clock is still the leader")
				n.eventually("the offset appears in the cluster status", func() bool { return (n.clockOffset(nodes[0]) - by).Abs() < 5*time.Second })
				off[n.ID()].Store(0)
				n.waitReady()
				require.InDelta(t, 0, n.metric("deucalion_cluster_clock_offset_seconds"), 5)
			}
		}
	})
}

// A leader with a wrong clock keeps the leadership if no other node is able to lead. A node that
// starts with a wrong clock never becomes ready.
func TestClockWrongWithoutSuccessor(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, off := startWithClocks(t)
		leader, rest := leaderOf(t, nodes)
		rest[0].stop()
		off[rest[1].ID()].Store(int64(time.Hour))
		require.ErrorIs(t, rest[1].Ready(), cluster.ErrClockOff)
		off[leader.ID()].Store(int64(-time.Hour))
		leader.mustWrite(1)
		before := leader.metric("deucalion_cluster_leadership_transfers_total")
		require.Never(t, func() bool { return leader.metric("deucalion_cluster_leadership_transfers_total") > before }, 3*time.Second, 100*time.Millisecond)
		leader.mustWrite(2)
		off[leader.ID()].Store(0)
		leader.waitReady()

		off[rest[0].ID()].Store(int64(2 * time.Hour))
		rest[0].start()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		for ctx.Err() == nil {
			err := rest[0].Ready()
			require.Error(t, err)
			if errors.Is(err, cluster.ErrClockOff) && rest[0].count() == 2 && rest[0].Requests.Staleness() < time.Second {
				break
			}
			time.Sleep(time.Millisecond)
		}
		require.NoError(t, ctx.Err())
	})
}

// An import fails if its samples are in the future by one of the clocks, and succeeds once the
// clock is corrected.
func TestImportWithWrongClock(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, off := startWithClocks(t)
		n := nodes[1]
		// Set the clock to 1970, just before the samples of blockOf.
		off[n.ID()].Store(-time.Now().UnixNano())
		_, err := n.Import(t.Context(), imports.Options{}, blockOf(t, 0, 10))
		require.ErrorIs(t, err, cluster.ErrClockOff)
		require.NotErrorIs(t, err, imports.ErrRejected)
		require.Empty(t, n.importDirs())
		require.Zero(t, n.count())
		off[n.ID()].Store(0)
		n.waitReady()
		require.EqualValues(t, 10, n.mustImport(blockOf(t, 0, 10)).Samples)
		n.waitCount(10)
	})
}

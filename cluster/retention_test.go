// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// queryCutoff returns the time before which the retention time has dropped or hidden all samples.
func (n *testNode) queryCutoff() int64 {
	deferred, _ := n.fsm.RetentionState().Deferred()
	return max(deferred.Cutoff, n.fsm.Cutoff())
}

// The cutoff follows the retention time of a majority in both directions, within two seconds.
func TestRetentionTimeOfAMajority(t *testing.T) {
	simulate(t, func(t *sim) {
		var days [3]atomic.Int64
		for i := range days {
			days[i].Store(10)
		}
		daysOf := func(id string) *atomic.Int64 { return &days[id[1]-'0'] }
		t.retention = func(id string) (time.Duration, int64) { return time.Duration(daysOf(id).Load()) * 24 * time.Hour, 0 }
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		now := time.Now()
		leader.put("m", now.UnixMilli(), 1)
		step := func(n *testNode, configured int64, want int) {
			t.Helper()
			daysOf(n.ID()).Store(configured)
			time.Sleep(2 * time.Second)
			require.Equal(t, now.UnixMilli()-int64(want)*24*time.Hour.Milliseconds(), leader.fsm.Cutoff())
		}
		step(leader, 1, 10)
		step(followers[0], 90, 10)
		followers[1].stop()
		time.Sleep(time.Minute)
		step(leader, 2, 10)
		step(leader, 30, 30)
	})
}

// Hidden samples give way only to a disk that is low by the --storage.min-free of a majority.
func TestOneRaisedMinFreeKeepsHiddenSamples(t *testing.T) {
	simulate(t, func(t *sim) {
		const usual = 32 << 10
		var hours, free atomic.Int64
		hours.Store(30)
		free.Store(1 << 30)
		t.retention = func(string) (time.Duration, int64) { return time.Duration(hours.Load()) * time.Hour, 0 }
		nodes := startCluster(t, func(c *cluster.Config) { c.MinFree, c.LogSegmentBytes = usual, usual/2 })
		leader, followers := leaderOf(t, nodes)
		leader.fill(0, 6)
		leader.snapshotOfBlocks()
		hours.Store(1)
		time.Sleep(5 * time.Second)
		n, cutoff := followers[0], leader.fsm.Cutoff()
		require.Greater(t, leader.queryCutoff(), cutoff)

		free.Store(n.fsm.Storage().BlocksSize())
		require.Greater(t, free.Load(), int64(2*usual))
		n.stop()
		n.cfg.MinFree, n.cfg.Hooks.Room = free.Load()+1, fakeDiskSpace(free.Load)
		n.start()
		n.waitDisk("low")
		time.Sleep(20 * time.Second)
		require.Equal(t, cutoff, leader.fsm.Cutoff())
		followers[1].stop()
		n.crash()
		n.start()
		time.Sleep(20 * time.Second)
		require.Equal(t, cutoff, leader.fsm.Cutoff(), "a voter that is down does not support the value")

		followers[1].start()
		free.Store(usual - 1)
		leader.eventually("hidden samples are removed", func() bool { return leader.fsm.Cutoff() > cutoff })
	})
}

// ZFS reports a smaller size when another dataset takes space from the pool.
func TestShrinkingVolumeDoesNotLowerTheSizeLimit(t *testing.T) {
	simulate(t, func(t *sim) {
		const gib = 1 << 30
		var size atomic.Int64
		t.retention = func(string) (time.Duration, int64) { return 0, 95 * gib }
		cfg := cluster.Config{NodeID: "n0"}
		cfg.Hooks.Room = func(string) (free, total int64, err error) { return 10 * gib, size.Load(), nil }
		size.Store(96 * gib)
		n := startNode(t, cfg)
		limitAt := func(volume int64) int64 {
			size.Store(volume)
			time.Sleep(61 * time.Second)
			_, limit := n.Settings.RetentionLimits()
			return limit
		}
		small, large := limitAt(96*gib), limitAt(100*gib)
		require.Greater(t, large, small)
		require.Equal(t, large, limitAt(96*gib))
		n.crash()
		n.start()
		require.Equal(t, large, limitAt(96*gib), "after a restart")

		n.stop()
		moved := t.TempDir()
		require.NoError(t, os.CopyFS(moved, os.DirFS(n.cfg.Dir)))
		n.cfg.Dir = moved
		n.start()
		require.Equal(t, small, limitAt(96*gib), "after a move to a smaller volume")
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

const minFree = 1 << 30

// fakeDiskSpace returns a Hooks.Room that reports the result of free as the free disk space.
func fakeDiskSpace(free func() int64) func(string) (int64, int64, error) {
	return func(string) (int64, int64, error) { return free(), 1 << 40, nil }
}

// startWithDisks starts three nodes and returns, by node ID, the variables that control their free
// disk space.
func startWithDisks(t *sim) (nodes []*testNode, free map[string]*atomic.Int64) {
	free = map[string]*atomic.Int64{}
	nodes = startCluster(t, func(c *cluster.Config) {
		f := &atomic.Int64{}
		f.Store(10 * minFree)
		free[c.NodeID] = f
		c.MinFree = minFree
		c.Hooks.Room = fakeDiskSpace(f.Load)
	})
	return nodes, free
}

func (n *testNode) waitDisk(level string) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		for _, s := range n.Reporter.PollMembers(n.t.Context()) {
			if s.ID == n.ID() {
				return s.Disk == level
			}
		}
		return false
	}, 60*time.Second, 20*time.Millisecond, "node %s: disk %q", n.ID(), level)
}

// A leader that is low on disk space steps down if the other nodes have enough. It recovers by
// itself when space is freed.
func TestDiskOneNodeLow(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, _ := leaderOf(t, nodes)
		leader.writeMany(0, 20)
		free[leader.ID()].Store(minFree - 1)
		require.Eventually(t, func() bool {
			id, ok := leader.Roster.Leader()
			return ok && id != leader.ID()
		}, 60*time.Second, 20*time.Millisecond, "the leadership was not transferred")
		require.ErrorIs(t, leader.Ready(), cluster.ErrDiskFull)
		require.Equal(t, 1.0, leader.metric("deucalion_storage_disk_low"))

		// The node still forwards writes, and replicates them until its disk is critical.
		second, _ := leaderOf(t, nodes)
		require.NotEqual(t, leader.ID(), second.ID())
		require.Eventually(t, leader.DiskSpare, 60*time.Second, 20*time.Millisecond, "the node did not learn that the others have free space")
		leader.writeMany(20, 40)
		leader.waitCount(40)
		free[leader.ID()].Store(minFree/2 - 1)
		leader.waitDisk("critical")
		before := leader.count()
		leader.writeMany(40, 60)
		for _, n := range nodes {
			if n != leader {
				n.waitCount(60)
			}
		}
		require.Equal(t, before, leader.count())
		index, err := leader.Requests.ReadIndex(t.Context())
		require.NoError(t, err)
		away, err := second.Requests.AwaitAll(t.Context(), index, "")
		require.NoError(t, err)
		require.Equal(t, []string{leader.ID()}, away, "an admin call must not wait for the node")

		free[leader.ID()].Store(2 * minFree)
		leader.waitReady()
		leader.waitCount(60)
		require.Equal(t, 0.0, leader.metric("deucalion_storage_disk_low"))
	})
}

// A follower that has stopped replicating gets a snapshot after a cutoff, although the leader's log is
// short enough to be kept in full.
func TestFullFollowerIsFreedByACutoff(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newInSync(t, func(c *cluster.Config) { c.TrailingLogBytes = 64 << 20 })
		n := l.behind
		require.NoError(t, l.leader.Snapshot(t.Context()))
		n.stop()
		n.cfg.MinFree, n.cfg.Hooks.Room = minFree, fakeDiskSpace(func() int64 { return minFree / 3 })
		n.start()
		n.eventually("the node leaves the samples to the others", n.DiskSpare)
		l.leader.fill(l.total, l.total+1)
		require.Positive(t, n.fsm.Storage().BlocksSize())
		_, err := l.leader.Requests.Propose(t.Context(), entry.EncodeCutoff(int64(l.total)*partitionMillis))
		require.NoError(t, err)
		n.eventually("the node has only the retained samples", func() bool { return n.content() == l.leader.content() })
		require.Positive(t, n.metric("deucalion_raft_snapshot_installs_total"))
	})
}

// A node that accepts no entries must not be promoted, because it would block every commit as soon
// as another voter fails.
func TestMemberWithFullDiskIsNotPromoted(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, rest := leaderOf(t, nodes)
		n := rest[0]
		for _, level := range []struct {
			name string
			free int64
			want bool
		}{{"", 10 * minFree, true}, {"critical", minFree / 4, false}, {"", 10 * minFree, true}} {
			free[n.ID()].Store(level.free)
			n.waitDisk(level.name)
			if !level.want {
				require.False(t, leader.CaughtUp(t.Context(), n.ID()))
				continue
			}
			leader.eventually("the node passes the promotion check", func() bool { return leader.CaughtUp(t.Context(), n.ID()) })
		}
	})
}

// On full disks, the nodes restart, elect a leader and serve current reads.
func TestRestartOnFullDisks(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, _ := leaderOf(t, nodes)
		leader.writeMany(0, 20)
		for _, n := range nodes {
			n.waitCount(20)
		}
		for _, n := range nodes {
			free[n.ID()].Store(1 << 20)
			n.cfg.ListenAddress = n.ListenAddress()
			n.crash()
		}
		for _, n := range nodes {
			n.start()
		}
		for _, n := range nodes {
			n.waitReady()
			n.waitCount(20)
			n.eventually("the node knows of the shortage", n.Disk.Shortage)
		}
	})
}

// A low node stands in for a failed one until its disk is critical. The cluster then rejects samples
// instead of stalling, so that it can still free space.
func TestOneDiskLowAndOneNodeDown(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, rest := leaderOf(t, nodes)
		free[rest[0].ID()].Store(minFree - 1)
		rest[0].waitDisk("low")
		rest[1].crash()
		leader.writeMany(0, 20)

		free[rest[0].ID()].Store(minFree / 3)
		leader.eventually("the leader knows of the shortage", leader.Disk.Shortage)
		_, err := leader.write(t.Context(), 20)
		require.ErrorIs(t, err, cluster.ErrDiskFull)
		_, err = leader.Requests.Propose(t.Context(), entry.EncodeClean("c"))
		require.NoError(t, err)
	})
}

// When all nodes are low on disk space, appends are rejected at once, but entries that free space
// are accepted, even below half of MinFree. The nodes stay ready.
func TestDiskAllLow(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, rest := leaderOf(t, nodes)
		leader.writeMany(0, 20)
		for _, f := range free {
			f.Store(minFree - 1)
		}
		for _, n := range nodes {
			n.waitDisk("low")
		}
		// The leader accepts writes until it has the others' reports. Each attempt needs a new sample,
		// because one that is already stored is acknowledged without a proposal.
		sample := 100
		for _, n := range []*testNode{leader, rest[0]} {
			require.Eventually(t, func() bool {
				sample++
				start := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				_, err := n.write(ctx, sample)
				if err == nil {
					return false
				}
				require.ErrorIs(t, err, cluster.ErrDiskFull)
				return time.Since(start) < time.Second
			}, 20*time.Second, 20*time.Millisecond)
			res, err := n.Requests.Propose(t.Context(), entry.EncodeClean("c"+n.ID()))
			require.NoError(t, err)
			_, err = n.Requests.AwaitAll(t.Context(), res.Index, "c"+n.ID())
			require.NoError(t, err)
			res, err = n.Requests.Propose(t.Context(), entry.EncodeUserSnapshot(entry.UserSnapshot{ID: "s" + n.ID(), Name: "s" + n.ID()}))
			require.NoError(t, err)
			_, err = n.Requests.AwaitAll(t.Context(), res.Index, "s"+n.ID())
			require.ErrorContains(t, err, fsm.ErrLowDisk.Error())
		}
		for _, f := range free {
			f.Store(minFree / 4)
		}
		for _, n := range nodes {
			n.waitDisk("critical")
		}
		_, err := rest[0].Requests.Propose(t.Context(), entry.EncodeClean("d"))
		require.NoError(t, err)
		for _, n := range nodes {
			require.NoError(t, n.Ready())
		}
		for _, f := range free {
			f.Store(2 * minFree)
		}
		for _, n := range nodes {
			n.waitReady()
		}
		// Retry, because the leader takes a moment to learn of the free space on the other nodes.
		for i, n := range nodes {
			require.Eventually(t, func() bool {
				_, err := n.write(t.Context(), 21+i)
				return err == nil
			}, 60*time.Second, 50*time.Millisecond)
		}
	})
}

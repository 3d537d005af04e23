// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

func (n *testNode) takeUserSnapshot(name string) (away []string) {
	n.t.Helper()
	res, err := n.Requests.Propose(n.t.Context(), entry.EncodeUserSnapshot(entry.UserSnapshot{ID: name, Name: name}))
	require.NoError(n.t, err)
	away, err = n.Requests.AwaitAll(n.t.Context(), res.Index, name)
	require.NoError(n.t, err)
	return away
}

func (n *testNode) userSnapshot(name string) string {
	return filepath.Join(n.cfg.Dir, "snapshots", name)
}

func TestRemovedUserSnapshotGivesWayBeforeDiskIsLow(t *testing.T) {
	simulate(t, func(t *sim) {
		const total = 16 * minFree
		free := map[string]*atomic.Int64{}
		nodes := startCluster(t, func(c *cluster.Config) {
			f := &atomic.Int64{}
			f.Store(total)
			free[c.NodeID] = f
			c.MinFree = minFree
			c.Hooks.Room = func(string) (int64, int64, error) { return f.Load(), total, nil }
		})
		script, filling, importing := nodes[0], nodes[1], nodes[2]
		script.writeMany(0, 10)
		script.takeUserSnapshot("kept")
		script.takeUserSnapshot("removed")
		require.NoError(t, os.RemoveAll(script.userSnapshot("removed")))
		time.Sleep(time.Minute)
		require.DirExists(t, filling.userSnapshot("removed"))

		free[filling.ID()].Store(2 * minFree)
		time.Sleep(10 * time.Second)
		require.NoDirExists(t, filling.userSnapshot("removed"))
		require.NoError(t, filling.Ready())

		require.DirExists(t, importing.userSnapshot("removed"))
		_, err := importing.DiskBudget().Reserve(diskbudget.Import, total)
		require.Error(t, err, "the simulated disk frees nothing")
		require.NoDirExists(t, importing.userSnapshot("removed"), "it must give way before work is refused")
		for _, n := range nodes {
			require.DirExists(t, n.userSnapshot("kept"))
		}
	})
}

func TestReplayCreatesNoUserSnapshot(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, rest := leaderOf(t, startCluster(t, nil))
		leader.writeMany(0, 10)
		leader.takeUserSnapshot("old")
		replaced := rest[0]
		replaced.stop()
		replaced.wipe()
		replaced.start()
		replaced.waitReady()
		require.Zero(t, replaced.metric("deucalion_raft_snapshot_installs_total"), "the node must have replayed the entry")
		leader.takeUserSnapshot("new")
		require.DirExists(t, replaced.userSnapshot("new"))
		require.NoDirExists(t, replaced.userSnapshot("old"))
		require.Zero(t, replaced.metric("deucalion_fsm_task_failures_total"))
	})
}

func TestAwaitAllSkipsNodeThatIsCatchingUp(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 2 << 10 })
		l.behind.wipe()
		l.behind.start()
		l.behind.eventually("the download starts", func() bool { return l.behind.CatchUp() != nil })
		res, err := l.leader.Requests.Propose(t.Context(), entry.EncodeClean("clean"))
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		away, err := l.other.Requests.AwaitAll(ctx, res.Index, "clean")
		require.NoError(t, err)
		require.Equal(t, []string{l.behind.ID()}, away)
		report, err := l.other.Digest(ctx, nil)
		require.NoError(t, err)
		require.NoError(t, ctx.Err(), "a restore must not wait for the download either")
		require.Equal(t, consistency.Incomplete, report.Result)
		require.True(t, l.other.Roster.Alive(l.behind.ID()))
		require.NotNil(t, l.behind.CatchUp(), "the download must still be running")
	})
}

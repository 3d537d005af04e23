// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	previousLevel = entry.LevelPreviousRelease
	// nextLevel is not entry.Level, because this version may not add a level.
	nextLevel  = previousLevel + 1
	undoWindow = 5 * time.Minute
)

// restartAt restarts n as a release that supports the given level.
func (n *testNode) restartAt(level uint32) {
	n.stop()
	n.level = level
	n.start()
	n.waitReady()
}

func (n *testNode) clusterLevel() uint32 { return n.fsm.Settings().MinVersion }

func (n *testNode) awaitLevel(level uint32, within time.Duration) {
	n.t.Helper()
	require.Eventually(n.t, func() bool { return n.clusterLevel() == level }, within, time.Second)
}

// startPreviousRelease starts three nodes of the previous release, which have undoWindow once they are
// upgraded.
func startPreviousRelease(t *sim, change func(*cluster.Config)) []*testNode {
	nodes := formCluster(t, func(cfg *cluster.Config) {
		cfg.UpgradeUndoWindow = undoWindow
		change(cfg)
	}, func(int) uint32 { return previousLevel })
	nodes[0].awaitLevel(previousLevel, time.Minute)
	return nodes
}

func TestUpgradeIsHeldUntilConfirmed(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startPreviousRelease(t, func(*cluster.Config) {})
		nodes[0].restartAt(nextLevel)
		nodes[1].restartAt(nextLevel)
		_, err := nodes[0].Settings.ConfirmUpgrade(t.Context())
		require.ErrorIs(t, err, cluster.ErrRejected)
		require.ErrorContains(t, err, fmt.Sprintf("node n2 (version v1) supports level %d and must be upgraded", previousLevel))
		require.Nil(t, nodes[0].Levels.Held())

		nodes[2].restartAt(nextLevel)
		upgraded := time.Now()
		time.Sleep(time.Minute)
		for _, n := range nodes {
			require.EqualValues(t, previousLevel, n.metric("deucalion_cluster_format_level"))
			held := n.Levels.Held()
			require.EqualValues(t, nextLevel, held.Level)
			require.Equal(t, entry.PreviousRelease, held.Release)
			require.WithinDuration(t, upgraded.Add(undoWindow), held.Until, 10*time.Second)
			require.EqualValues(t, held.Until.Unix(), n.metric("deucalion_cluster_format_level_held_until_timestamp_seconds"))
		}

		_, followers := leaderOf(t, nodes)
		followers[0].stop()
		_, err = followers[1].Settings.ConfirmUpgrade(t.Context())
		require.ErrorContains(t, err, "node "+followers[0].ID()+" is unreachable")
		followers[0].restartAt(nextLevel)
		time.Sleep(time.Minute)
		require.EqualValues(t, previousLevel, followers[1].clusterLevel(), "a refused confirmation must not count later")

		for _, raises := range []bool{true, false} {
			result, err := followers[1].Settings.ConfirmUpgrade(t.Context())
			require.NoError(t, err)
			require.Equal(t, raises, result.Raised)
			require.EqualValues(t, nextLevel, followers[1].clusterLevel())
			require.Nil(t, followers[1].Levels.Held())
		}
	})
}

// The first node has no undo window, and its clock jumps ahead. The leader changes all the time.
func TestUndoWindowEndsNeitherEarlyNorNever(t *testing.T) {
	simulate(t, func(t *sim) {
		var skew atomic.Int64
		nodes := startPreviousRelease(t, func(cfg *cluster.Config) {
			if cfg.NodeID == "n0" {
				cfg.UpgradeUndoWindow = 0
				cfg.Now = func() time.Time { return time.Now().Add(time.Duration(skew.Load())) }
			}
		})
		for _, n := range nodes {
			n.restartAt(nextLevel)
		}
		upgraded := time.Now()
		nodes[0].transfer("n0")
		time.Sleep(time.Minute)
		skew.Store(int64(24 * time.Hour))
		time.Sleep(time.Minute)
		skew.Store(0)
		for nodes[0].clusterLevel() == previousLevel {
			require.Less(t, time.Since(upgraded), undoWindow+2*time.Minute)
			leader, _ := leaderOf(t, nodes)
			leader.restartAt(nextLevel)
			time.Sleep(40 * time.Second)
		}
		require.GreaterOrEqual(t, time.Since(upgraded), undoWindow)
	})
}

func TestDowngradedMemberRestartsUndoWindow(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startPreviousRelease(t, func(*cluster.Config) {})
		for _, n := range nodes {
			n.restartAt(nextLevel)
		}
		time.Sleep(undoWindow / 2)
		leader, followers := leaderOf(t, nodes)
		followers[0].restartAt(previousLevel)
		time.Sleep(5 * time.Second)
		require.Nil(t, leader.Levels.Held())
		followers[0].restartAt(nextLevel)
		time.Sleep(undoWindow - 10*time.Second)
		require.EqualValues(t, previousLevel, leader.clusterLevel())
		leader.awaitLevel(nextLevel, time.Minute)
	})
}

func TestNewClusterStartsAtTheLevelOfItsFounders(t *testing.T) {
	for name, oldest := range map[string]uint32{"this release": nextLevel, "one of the previous release": previousLevel} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				for _, n := range startClusterAt(t, func(i int) uint32 { return []uint32{nextLevel, nextLevel, oldest}[i] }) {
					require.Equal(t, oldest, n.clusterLevel())
				}
			})
		})
	}
}

func TestUpgradeWithoutNewLevelIsNotHeld(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := formCluster(t, func(cfg *cluster.Config) { cfg.UpgradeUndoWindow = undoWindow }, func(int) uint32 { return entry.Level })
		nodes[0].awaitLevel(entry.Level, time.Minute)
		for _, n := range nodes {
			n.restartAt(entry.Level)
		}
		time.Sleep(time.Minute)
		for _, n := range nodes {
			require.Nil(t, n.Levels.Held())
			require.EqualValues(t, entry.Level, n.clusterLevel())
		}
		result, err := nodes[0].Settings.ConfirmUpgrade(t.Context())
		require.NoError(t, err)
		require.False(t, result.Raised)
	})
}

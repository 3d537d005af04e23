// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// The cluster keeps the level of its oldest member. Once the level has risen, the previous release can
// neither restart nor join.
func TestLevels(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startClusterAt(t, func(i int) uint32 { return []uint32{nextLevel, nextLevel, previousLevel}[i] })
		old := nodes[2]
		leader, _ := leaderOf(t, nodes)
		leader.mustWrite(0)
		time.Sleep(time.Minute)
		require.EqualValues(t, previousLevel, leader.clusterLevel())
		require.NoError(t, old.fsm.Err())

		old.restartAt(nextLevel)
		_, err := old.Settings.ConfirmUpgrade(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, nextLevel, old.clusterLevel())
		require.Equal(t, consistency.Equal, leader.digestOfAll(everything).Result)
		require.NoError(t, old.Snapshot(t.Context()))
		old.stop()

		// After a downgrade, the node cannot open its snapshot.
		s, err := snapshotstore.Open(old.cfg.Dir, old.cfg.Logger)
		require.NoError(t, err)
		from, ok := s.Latest()
		require.True(t, ok)
		_, err = fsm.Open(fsm.Options{Dir: old.cfg.Dir, Level: previousLevel}, from)
		require.ErrorIs(t, err, entry.ErrNewer)

		// A new node with the old version is not added.
		late := cluster.Config{NodeID: "late", BootstrapExpect: 3, Peers: []string{leader.Roster.Address()}}
		n := startNodeAt(t, late, previousLevel)
		require.Never(t, func() bool { return len(leader.Reporter.PollMembers(t.Context())) > 3 }, 3*time.Second, 100*time.Millisecond)
		require.Error(t, n.Ready())
	})
}

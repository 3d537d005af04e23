// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// tryToTruncate adds enough entries and snapshots to truncate a log that is not kept for anybody.
func (l *lagging) tryToTruncate(t *sim) {
	t.Helper()
	for range 3 {
		l.leader.padLog()
		require.NoError(t, l.leader.Snapshot(t.Context()))
		require.NoError(t, l.other.Snapshot(t.Context()))
	}
}

// restartPeers restarts the nodes that are not behind after a pause, which costs no CPU time.
func (l *lagging) restartPeers(pause time.Duration) {
	peers := []*testNode{l.leader, l.other}
	for _, n := range peers {
		n.stop()
	}
	time.Sleep(pause)
	for _, n := range peers {
		n.start()
	}
	leader, rest := leaderOf(l.leader.t, peers)
	l.leader, l.other = leader, rest[0]
	l.other.waitReady()
}

func TestRebootNeedsOnlyTheLog(t *testing.T) {
	for name, meanwhile := range map[string]func(*lagging){
		"same leader": func(*lagging) {},
		"new leader": func(l *lagging) {
			l.leader.transfer(l.other.ID())
			l.leader, l.other = l.other, l.leader
		},
		// They no longer know where the absent node stands.
		"restarted peers": func(l *lagging) { l.restartPeers(0) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				l := newInSync(t, (*cluster.Config).ScaleDownTrailingLog)
				n := l.behind
				n.crash()
				l.advance(t)
				time.Sleep(time.Minute)
				meanwhile(l)
				l.tryToTruncate(t)
				n.start()
				n.waitReady()
				require.Equal(t, l.leader.content(), n.content())
				require.Zero(t, n.metric("deucalion_raft_snapshot_installs_total"))

				returned, _ := n.fsm.Applied()
				l.leader.eventually("the log shrinks again", func() bool {
					l.tryToTruncate(t)
					return l.leader.Log.FirstLogIndex() > returned
				})
			})
		})
	}
}

// The log covers an hour, and does not grow without end for a member that responds but does not
// replicate.
func TestLogForMemberCoversAnHour(t *testing.T) {
	for behindFor, installs := range map[time.Duration]float64{65 * time.Minute: 0, 80 * time.Minute: 1} {
		t.Run(behindFor.String(), func(t *testing.T) {
			simulate(t, func(t *sim) {
				l := newInSync(t, (*cluster.Config).ScaleDownTrailingLog)
				n := l.behind
				n.stop()
				l.advance(t)
				l.restartPeers(behindFor)
				n.proxy.rejectRaft.Store(true)
				n.start()
				n.eventually("the node reports", func() bool { return len(l.leader.Roster.Reports()) == 2 && len(l.other.Roster.Reports()) == 2 })
				l.tryToTruncate(t)
				n.proxy.rejectRaft.Store(false)
				n.waitReady()
				require.Equal(t, l.leader.content(), n.content())
				require.Equal(t, installs, n.metric("deucalion_raft_snapshot_installs_total"))
			})
		})
	}
}

func TestLogForAbsentMemberGivesWayToWrites(t *testing.T) {
	simulate(t, func(t *sim) {
		var free atomic.Int64
		free.Store(10 * minFree)
		l := newInSync(t, func(c *cluster.Config) {
			c.ScaleDownTrailingLog()
			c.SnapshotLogBytes, c.MinFree, c.Hooks.Room = 64<<10, minFree, fakeDiskSpace(free.Load)
		})
		absent, _ := l.behind.fsm.Applied()
		l.behind.crash()
		l.total, l.missing = l.total+6, l.missing+6
		l.advance(t)
		require.LessOrEqual(t, l.leader.Log.FirstLogIndex(), absent)

		free.Store(minFree + 1)
		l.leader.eventually("the log is truncated", func() bool { return l.leader.Log.FirstLogIndex() > absent+1 })
		free.Store(10 * minFree)
		l.behind.start()
		l.requireCaughtUp(t)
	})
}

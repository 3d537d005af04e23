// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// catchUp assembles a snapshot directory from the leader's snapshot in dir and the follower's own
// snapshot base, as a follower does over the network.
func catchUp(t testing.TB, dir string, base *snapshot.Base) (string, *snapshot.CatchUp) {
	t.Helper()
	m, err := snapshot.ReadManifest(dir)
	require.NoError(t, err)
	c, err := snapshot.PlanCatchUp(m, filepath.Join(dir, snapshot.StateName), base)
	require.NoError(t, err)
	fetched, dst := t.TempDir(), t.TempDir()
	for _, b := range c.Fetch {
		from := filepath.Join(dir, snapshot.BlocksName, b.ULID.String())
		require.NoError(t, os.CopyFS(filepath.Join(fetched, b.ULID.String()), os.DirFS(from)))
	}
	require.NoError(t, c.Assemble(t.Context(), dst, fetched, filepath.Join(dir, snapshot.StateName)))
	require.NoError(t, snapshot.Verifier(true)(dst))
	return dst, c
}

func openBase(t testing.TB, dir string) *snapshot.Base {
	t.Helper()
	b, err := snapshot.OpenBase(t.Context(), dir)
	require.NoError(t, err)
	return b
}

// leaderAndFollower returns a leader that has flushed the given number of blocks, and a follower
// that has applied all entries except the one with the last block's sample.
func leaderAndFollower(t *testing.T, blocks int) (leader, follower *FSM, l *raftLog) {
	leader, follower = newFSM(t, ""), newFSM(t, "")
	l = newLog(leader)
	l.apply(t, entry.EncodeSettings(entry.Settings{OutOfOrderWindow: 100 * time.Hour, ClusterID: "c"}))
	for i := range blocks {
		if i == blocks-1 {
			l.catchUp(follower)
		}
		put(t, leader, l, name("a"), base+int64(i)*7_200_000, float64(i))
		leader.Storage().Freeze()
		_, err := leader.Storage().FlushOne()
		require.NoError(t, err)
	}
	return leader, follower, l
}

// A node that catches up from a snapshot runs the tombstone cleanups that it has missed, even
// though their entries are no longer in the log.
func TestCatchUpCleans(t *testing.T) {
	for _, early := range []bool{false, true} { // Whether the follower has applied the delete.
		leader, follower, l := leaderAndFollower(t, 3)
		l.apply(t, entry.EncodeSettings(entry.Settings{OutOfOrderWindow: 100 * time.Hour, ClusterID: "c"}))
		put(t, leader, l, name("x"), base, 1)
		l.catchUp(follower)
		for _, f := range []*FSM{leader, follower} {
			f.Storage().Freeze()
			for more := true; more; {
				var err error
				more, err = f.Storage().FlushOne()
				require.NoError(t, err)
			}
		}
		own := persist(t, follower)
		l.apply(t, entry.EncodeDelete(entry.Delete{ID: "d", Mint: 0, Maxt: 2 * base, Selectors: selectMetric("x")}))
		if early {
			l.catchUp(follower)
			own = persist(t, follower)
		}
		l.apply(t, entry.EncodeClean("c"))
		require.NoError(t, waitTask(t, leader, "c"))
		require.Zero(t, countTombstones(leader))
		put(t, leader, l, name("a"), base+3*7_200_000, 9)

		dst, c := catchUp(t, persist(t, leader), openBase(t, own))
		require.NotEmpty(t, c.Keep)
		require.NoError(t, follower.Restore(dst))
		index, _ := leader.Applied()
		require.NoError(t, waitTask(t, follower, fmt.Sprint("catch-up-", index)))
		require.Zero(t, countTombstones(follower))
		require.Equal(t, describeState(t, leader), describeState(t, follower))

		again := newFSM(t, dst) // As if the process had crashed during the cleanup.
		require.NoError(t, waitTask(t, again, fmt.Sprint("catch-up-", index)))
		require.Zero(t, countTombstones(again))
		idle := newFSM(t, persist(t, again))
		require.ErrorIs(t, idle.WaitTask(t.Context(), fmt.Sprint("catch-up-", index)), ErrUnknownTask, "the cleanup must run only once")
	}

	leader, follower, _ := leaderAndFollower(t, 3)
	dst, _ := catchUp(t, persist(t, leader), openBase(t, persist(t, follower)))
	require.NoError(t, follower.Restore(dst))
	require.Empty(t, follower.local.tasks.results.jobs.known, "no cleanup must run if none was missed")
}

// A node that has installed a snapshot can save or flush its memtable before it applies an entry.
// A node that then catches up from it must fetch those samples.
func TestCatchUpFromNodeThatHasCaughtUp(t *testing.T) {
	for _, flush := range []bool{false, true} {
		leader, first, l := leaderAndFollower(t, 2)
		put(t, leader, l, name("a"), base+2*7_200_000, 2)
		second := newFSM(t, persist(t, leader))
		put(t, leader, l, name("a"), base+2*7_200_000+1, 3)

		dst, _ := catchUp(t, persist(t, leader), openBase(t, persist(t, first)))
		require.NoError(t, first.Restore(dst))
		if flush {
			first.Storage().Freeze()
		}
		dst, _ = catchUp(t, persist(t, first), openBase(t, persist(t, second)))
		require.NoError(t, second.Restore(dst))
		require.Equal(t, describeState(t, leader), describeState(t, second))
	}
}

// Corrupt blocks in the follower's snapshot are replaced by the leader's blocks for the same time
// range.
func TestCatchUpReplacesCorruptBlocks(t *testing.T) {
	leader, follower, _ := leaderAndFollower(t, 6)
	own, offer := persist(t, follower), persist(t, leader)
	m, err := snapshot.ReadManifest(own)
	require.NoError(t, err)
	victim := m.Blocks[len(m.Blocks)-2]
	bad := corruptCopy(t, own, filepath.Join(snapshot.BlocksName, victim.ULID.String(), "chunks", "000001"), func(b []byte) []byte {
		b[len(b)-6] ^= 1
		return b
	})
	require.Empty(t, openBase(t, bad).BlockErrors(), "only a base that is known to be corrupt is read")
	b, err := snapshot.OpenCorruptBase(t.Context(), bad)
	require.NoError(t, err)
	require.Len(t, b.BlockErrors(), 1)
	require.ErrorIs(t, b.BlockErrors()[0], durable.ErrCorrupt)
	dst, c := catchUp(t, offer, b)
	require.Len(t, c.Fetch, 2)
	require.NoError(t, follower.Restore(dst))
	require.Equal(t, describeState(t, leader), describeState(t, follower))

	truncated := corruptCopy(t, own, filepath.Join(snapshot.BlocksName, victim.ULID.String(), "index"), func(b []byte) []byte { return b[1:] })
	require.Len(t, openBase(t, truncated).BlockErrors(), 1)

	_, err = snapshot.OpenBase(t.Context(), corruptCopy(t, own, snapshot.StateName, func(b []byte) []byte { b[9] ^= 1; return b }))
	require.ErrorIs(t, err, snapshot.ErrUnusable)
}

// The follower's snapshot cannot be reused if the leader no longer has all deletes since then, if
// it is newer, or if it is from another cluster. All blocks are then fetched, which is always
// correct.
func TestCatchUpWithUnusableBase(t *testing.T) {
	leader, follower, l := leaderAndFollower(t, 3)
	own := persist(t, follower)
	for i := range maxLoggedDeletes + 1 {
		l.apply(t, entry.EncodeDelete(entry.Delete{ID: fmt.Sprint(i), Mint: base, Maxt: base, Selectors: selectMetric("none")}))
	}
	l.apply(t, entry.EncodeDelete(entry.Delete{ID: "x", Mint: base, Maxt: base, Selectors: selectMetric("a")}))
	offer := persist(t, leader)
	dst, c := catchUp(t, offer, openBase(t, own))
	require.Contains(t, c.Reason, "deletes")
	require.Len(t, c.Fetch, 3)
	require.NoError(t, follower.Restore(dst))
	require.Equal(t, describeState(t, leader), describeState(t, follower))

	_, c = catchUp(t, own, openBase(t, offer))
	require.Contains(t, c.Reason, "newer")

	otherCluster := newFSM(t, "")
	newLog(otherCluster).apply(t, entry.EncodeSettings(entry.Settings{ClusterID: "other"}))
	_, c = catchUp(t, offer, openBase(t, persist(t, otherCluster)))
	require.Contains(t, c.Reason, "cluster other")
}

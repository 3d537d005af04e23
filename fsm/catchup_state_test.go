// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

// asOfEarlierRelease makes the snapshot in dir look like one that 0.7.0 has taken just after a
// catch-up, in which the memtable has the position pos from before that catch-up.
func asOfEarlierRelease(t *testing.T, dir string, pos uint64) string {
	t.Helper()
	filetest.EditWithChecksum(t, filepath.Join(dir, snapshot.ManifestName), func(m map[string]any) {
		delete(m, "catch_up")
		all := m["blocks"].([]any)
		all[len(all)-1].(map[string]any)["pos"] = pos
	})
	return dir
}

// A wrong position of an earlier release loses no samples, even after the node has been upgraded and
// has flushed them. The blocks that no append could have changed are still not fetched.
func TestCatchUpDistrustsPositionsOfEarlierReleases(t *testing.T) {
	const hour = int64(3_600_000)
	for _, window := range []time.Duration{0, 5 * time.Hour} {
		leader, follower, l := leaderAndFollower(t, 10)
		l.apply(t, entry.EncodeSettings(entry.Settings{OutOfOrderWindow: window, ClusterID: "c"}))
		l.catchUp(follower)
		own := persist(t, follower)
		stale, _ := follower.Applied()
		late := leader.MaxTime() - max(window.Milliseconds(), hour) + 1
		put(t, leader, l, name("late"), late, 1)
		require.Contains(t, describeState(t, leader), "late")
		old := asOfEarlierRelease(t, persist(t, leader), stale)

		upgraded := newFSM(t, old)
		// If 0.7.0 has flushed the memtable, the block keeps the wrong position in later snapshots.
		flushed := persist(t, upgraded)
		filetest.EditWithChecksum(t, filepath.Join(flushed, snapshot.ManifestName), func(m map[string]any) {
			all := m["blocks"].([]any)
			all[len(all)-1].(map[string]any)["pos"] = stale
		})
		for _, offer := range []string{old, flushed} {
			dst, c := catchUp(t, offer, openBase(t, own))
			require.Equal(t, describeState(t, leader), describeState(t, newFSM(t, dst)))
			require.LessOrEqual(t, len(c.Fetch), 4)
		}

		// A base from after the upgrade can rely on all positions again.
		l.catchUp(follower)
		_, c := catchUp(t, persist(t, upgraded), openBase(t, persist(t, follower)))
		require.Empty(t, c.Fetch)
	}
}

// Tombstones are no reason to rewrite the kept blocks, unless the other nodes have been asked to.
func TestCatchUpCleansOnlyAfterACleanup(t *testing.T) {
	leader, follower, l := leaderAndFollower(t, 3)
	put(t, leader, l, name("stays"), base, 1)
	leader.Storage().Freeze()
	_, err := leader.Storage().FlushOne()
	require.NoError(t, err)
	l.apply(t, entry.EncodeSettings(entry.Settings{ClusterID: "c"}))
	l.apply(t, entry.EncodeClean("before"))
	require.NoError(t, waitTask(t, leader, "before"))
	l.catchUp(follower)
	require.NoError(t, waitTask(t, follower, "before"))
	own := persist(t, follower)
	l.apply(t, entry.EncodeDelete(entry.Delete{ID: "d", Mint: base, Maxt: base, Selectors: selectMetric("a")}))
	requestsCleanup := func(offer string) bool {
		dst, _ := catchUp(t, offer, openBase(t, own))
		m, err := snapshot.ReadManifest(dst)
		require.NoError(t, err)
		return m.Clean
	}
	require.False(t, requestsCleanup(persist(t, leader)))
	require.True(t, requestsCleanup(asOfEarlierRelease(t, persist(t, leader), 1)), "an earlier release records no cleanups")
	l.apply(t, entry.EncodeClean("during"))
	require.NoError(t, waitTask(t, leader, "during"))
	require.True(t, requestsCleanup(persist(t, newFSM(t, persist(t, leader)))), "the leader has restarted since")
}

func TestUncheckedRange(t *testing.T) {
	const hour = int64(3_600_000)
	unchecked := func(f *FSM) entry.TimeRange {
		x, ok := f.Unchecked()
		require.True(t, ok)
		return x
	}
	leader, follower, l := leaderAndFollower(t, 5)
	_, ok := leader.Unchecked()
	require.False(t, ok)
	absentSince := follower.MaxTime()
	put(t, leader, l, name("a"), absentSince+10*hour, 1)
	dst, _ := catchUp(t, persist(t, leader), openBase(t, persist(t, follower)))
	require.NoError(t, follower.Restore(dst))
	absence := entry.TimeRange{Mint: absentSince - hour, Maxt: leader.MaxTime()}
	require.Equal(t, absence, unchecked(follower))
	require.Equal(t, absence, unchecked(newFSM(t, persist(t, follower))), "a restart must not skip the check")

	dst, _ = catchUp(t, persist(t, leader), nil)
	lastHour := entry.TimeRange{Mint: absence.Maxt - hour, Maxt: absence.Maxt}
	require.Equal(t, lastHour, unchecked(newFSM(t, dst)), "the checksums cover a complete copy")
	dst, _ = catchUp(t, persist(t, follower), nil)
	require.Equal(t, absence, unchecked(newFSM(t, dst)), "a copy of unchecked samples is unchecked too")

	follower.SetChecked(lastHour, absence.Mint)
	require.Equal(t, absence, unchecked(follower), "the check was for another catch-up")
	follower.SetChecked(absence, absentSince)
	rest := unchecked(follower)
	require.Equal(t, entry.TimeRange{Mint: absence.Mint, Maxt: absentSince - 1}, rest)
	follower.SetChecked(rest, rest.Mint)
	_, ok = newFSM(t, persist(t, follower)).Unchecked()
	require.False(t, ok)
}

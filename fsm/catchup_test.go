// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// catchUp makes a snapshot directory from the offered one in dir and from base, as a
// node does over the network.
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

// chain is a leader with blocks of two partitions each, and a follower that has the
// state before the last of them.
func chain(t *testing.T, blocks int) (leader, follower *FSM, l *raftLog) {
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

// A clean that a node has missed, and that is not in the log any more, is made up for.
func TestCatchUpCleans(t *testing.T) {
	for _, early := range []bool{false, true} { // whether it knew of the delete before
		leader, follower, l := chain(t, 3)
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
		l.apply(t, entry.EncodeDelete(entry.Delete{ID: "d", Mint: 0, Maxt: 2 * base, Selectors: [][]*labels.Matcher{equals(model.MetricNameLabel, "x")}}))
		if early {
			l.catchUp(follower)
			own = persist(t, follower)
		}
		l.apply(t, entry.EncodeClean("c"))
		require.NoError(t, waitTask(t, leader, "c"))
		require.Zero(t, tombstones(leader))
		put(t, leader, l, name("a"), base+3*7_200_000, 9)

		dst, c := catchUp(t, persist(t, leader), openBase(t, own))
		require.NotEmpty(t, c.Keep)
		require.NoError(t, follower.Restore(dst))
		index, _ := leader.Applied()
		require.NoError(t, waitTask(t, follower, fmt.Sprint("catch-up-", index)))
		require.Zero(t, tombstones(follower))
		require.Equal(t, whole(t, leader), whole(t, follower))

		again := newFSM(t, dst) // if the process dies meanwhile
		require.NoError(t, waitTask(t, again, fmt.Sprint("catch-up-", index)))
		require.Zero(t, tombstones(again))
		idle := newFSM(t, persist(t, again))
		require.ErrorIs(t, idle.WaitTask(t.Context(), fmt.Sprint("catch-up-", index)), ErrUnknownTask, "once")
	}

	leader, follower, _ := chain(t, 3)
	dst, _ := catchUp(t, persist(t, leader), openBase(t, persist(t, follower)))
	require.NoError(t, follower.Restore(dst))
	require.Empty(t, follower.tasks.results.jobs.known, "not for nothing")
}

// Blocks of the base that are damaged are replaced by those of the same time.
func TestCatchUpReplacesDamage(t *testing.T) {
	leader, follower, _ := chain(t, 6)
	own, offer := persist(t, follower), persist(t, leader)
	m, err := snapshot.ReadManifest(own)
	require.NoError(t, err)
	victim := m.Blocks[len(m.Blocks)-2]
	bad := damage(t, own, filepath.Join(snapshot.BlocksName, victim.ULID.String(), "chunks", "000001"), func(b []byte) []byte {
		b[len(b)-6] ^= 1
		return b
	})
	b := openBase(t, bad)
	require.Len(t, b.Damaged(), 1)
	require.ErrorIs(t, b.Damaged()[0], durable.ErrDamaged)
	dst, c := catchUp(t, offer, b)
	require.Len(t, c.Fetch, 2)
	require.NoError(t, follower.Restore(dst))
	require.Equal(t, whole(t, leader), whole(t, follower))

	_, err = snapshot.OpenBase(t.Context(), damage(t, own, snapshot.StateName, func(b []byte) []byte { b[9] ^= 1; return b }))
	require.ErrorIs(t, err, snapshot.ErrUnusable)
}

// What a base cannot tell, or what the offer no longer knows, makes it useless: all
// is fetched then, which is always right.
func TestCatchUpUselessBase(t *testing.T) {
	leader, follower, l := chain(t, 3)
	own := persist(t, follower)
	for i := range maxLoggedDeletes + 1 {
		l.apply(t, entry.EncodeDelete(entry.Delete{ID: fmt.Sprint(i), Mint: base, Maxt: base, Selectors: [][]*labels.Matcher{equals(model.MetricNameLabel, "none")}}))
	}
	l.apply(t, entry.EncodeDelete(entry.Delete{ID: "x", Mint: base, Maxt: base, Selectors: [][]*labels.Matcher{equals(model.MetricNameLabel, "a")}}))
	offer := persist(t, leader)
	dst, c := catchUp(t, offer, openBase(t, own))
	require.Contains(t, c.Reason, "deletes")
	require.Len(t, c.Fetch, 3)
	require.NoError(t, follower.Restore(dst))
	require.Equal(t, whole(t, leader), whole(t, follower))

	_, c = catchUp(t, own, openBase(t, offer))
	require.Contains(t, c.Reason, "newer")

	stranger := newFSM(t, "")
	newLog(stranger).apply(t, entry.EncodeSettings(entry.Settings{ClusterID: "other"}))
	_, c = catchUp(t, offer, openBase(t, persist(t, stranger)))
	require.Contains(t, c.Reason, "cluster other")
}

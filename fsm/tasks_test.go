// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/exemplars"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
)

func exemplarAt(ts int64, i int) exemplar.Exemplar {
	return exemplar.Exemplar{Labels: labels.FromStrings("trace", fmt.Sprint(i)), Ts: ts, Value: 1}
}

// addExemplar stores an exemplar without a log entry, and reports whether the ring has accepted it.
func addExemplar(f *FSM, ls labels.Labels, x exemplar.Exemplar) bool {
	return f.replicated.exemplars.AddAll([]exemplars.Hashed{exemplars.Hash(ls, x)}, 0) == 0
}

func waitTask(t *testing.T, f *FSM, id string) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	err := f.WaitTask(ctx, id)
	require.NoError(t, ctx.Err(), "task %s did not finish", id)
	return err
}

// newFSMWithDelete returns a state machine with deleted samples in its memtable. A tombstone
// cleanup cannot finish until the test flushes that memtable.
func newFSMWithDelete(t *testing.T) (*FSM, *raftLog) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	put(t, f, l, name("y"), base, 1)
	l.apply(t, entry.EncodeDelete(entry.Delete{ID: "d", Selectors: selectMetric("x"), Mint: 0, Maxt: base * 2}))
	return f, l
}

func countTombstones(f *FSM) (n uint64) {
	for _, m := range f.Storage().BlockMetas() {
		n += m.Stats.NumTombstones
	}
	return n
}

// An unfinished tombstone cleanup resumes after a restart from a snapshot.
func TestPendingCleanup(t *testing.T) {
	f, l := newFSMWithDelete(t)
	l.apply(t, entry.EncodeClean("c"))
	dir := persist(t, f)
	_, err := f.Storage().FlushOne()
	require.NoError(t, err)
	require.NoError(t, waitTask(t, f, "c"))
	require.Zero(t, countTombstones(f))

	g := newFSM(t, dir)
	require.NoError(t, waitTask(t, g, "c"))
	require.Zero(t, countTombstones(g))
	require.Equal(t, dump(t, f), dump(t, g))

	done := newFSM(t, persist(t, f))
	require.ErrorIs(t, done.WaitTask(t.Context(), "c"), ErrUnknownTask, "a finished cleanup must not be restored")
}

// A node that has finished a cleanup restores the snapshot of a node that has not. The deleted
// samples are then on its disk again, so it must repeat the cleanup.
func TestPendingCleanupOfAnotherNode(t *testing.T) {
	f, l := newFSMWithDelete(t)
	g := newFSM(t, "")
	l.apply(t, entry.EncodeClean("c"))
	dir := persist(t, f)
	l.catchUp(g)
	_, err := g.Storage().FlushOne()
	require.NoError(t, err)
	require.NoError(t, waitTask(t, g, "c"))
	require.Zero(t, countTombstones(g))
	require.NoError(t, g.Restore(dir))
	require.NoError(t, waitTask(t, g, "c"))
	require.Zero(t, countTombstones(g))
	require.Equal(t, dump(t, f), dump(t, g))
}

// A cleanup that finishes while a snapshot is being taken stays pending in that snapshot, because
// the captured samples may predate it.
func TestCleanupFinishesDuringSnapshot(t *testing.T) {
	reg := prometheus.NewRegistry()
	f := openFSM(t, Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}, Registerer: reg}, "")
	l := newLog(f)
	put(t, f, l, name("x"), base, 1)
	put(t, f, l, name("y"), base, 1)
	l.apply(t, entry.EncodeDelete(entry.Delete{ID: "d", Selectors: selectMetric("x"), Mint: 0, Maxt: base * 2}))
	l.apply(t, entry.EncodeClean("c"))
	put(t, f, l, name("z"), base, 1)
	// Spanning this much time makes the snapshot freeze the memtable.
	put(t, f, l, name("z"), base+3*3600_000, 1)

	// Block the snapshot after it has frozen the samples of z and captured all samples.
	f.replicated.metadata.mu.Lock()
	taken := make(chan *Snapshot, 1)
	go func() {
		s, err := f.Snapshot()
		assert.NoError(t, err)
		taken <- s
	}()
	require.Eventually(t, func() bool {
		families, _ := reg.Gather()
		for _, family := range families {
			if family.GetName() == "deucalion_storage_frozen_memtables" {
				return family.GetMetric()[0].GetGauge().GetValue() == 2
			}
		}
		return false
	}, deadline, time.Millisecond)
	_, err := f.Storage().FlushOne()
	assert.NoError(t, err)
	assert.NoError(t, waitTask(t, f, "c"))
	f.replicated.metadata.mu.Unlock()
	s := <-taken
	defer s.Release()
	require.Equal(t, []string{"c"}, s.state.Header.PendingCleans)
}

func TestUserSnapshot(t *testing.T) {
	f, l := newFSMWithDelete(t)
	require.Contains(t, l.propose(t, entry.EncodeUserSnapshot(entry.UserSnapshot{ID: "bad", Name: "../x"})).Err, "snapshot name")
	require.ErrorIs(t, f.WaitTask(t.Context(), "bad"), ErrUnknownTask)
	for _, n := range []string{"", ".", "..", ".x", "a/b", "a.tmp", "-x"} {
		require.False(t, usersnapshot.ValidName(n), n)
	}
	require.Empty(t, l.propose(t, entry.EncodeUserSnapshot(entry.UserSnapshot{ID: "s", Name: "first"})).Err)
	require.NoError(t, waitTask(t, f, "s"))
	dir := filepath.Join(f.opts.Dir, "snapshots", "first")
	before, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, before, 1)

	put(t, f, l, name("y"), base+1, 2)
	// As when the log is replayed.
	l.apply(t, entry.EncodeUserSnapshot(entry.UserSnapshot{ID: "again", Name: "first"}))
	require.NoError(t, waitTask(t, f, "again"))
	after, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Equal(t, before[0].Name(), after[0].Name(), "an existing snapshot must not be rewritten")
}

// Replaying the log after a restart creates missing user snapshots, except those that the operator
// has removed.
func TestUserSnapshotRemoved(t *testing.T) {
	dir := t.TempDir()
	o := Options{Dir: dir, Storage: storage.Options{Manual: true}}
	snapshots := func(names ...string) { // Starts a node and applies an entry for each name.
		f, err := Open(o, "")
		require.NoError(t, err)
		defer func() { require.NoError(t, f.Close()) }()
		l := newLog(f)
		for _, n := range names {
			require.Empty(t, l.propose(t, entry.EncodeUserSnapshot(entry.UserSnapshot{ID: "id-" + n, Name: n})).Err)
			require.NoError(t, waitTask(t, f, "id-"+n))
		}
	}
	a, b, c := filepath.Join(dir, "snapshots", "a"), filepath.Join(dir, "snapshots", "b"), filepath.Join(dir, "snapshots", "c")
	require.NoError(t, os.MkdirAll(b, 0o777)) // As if the node had crashed before recording the name.
	snapshots("a", "b")
	require.NoError(t, os.RemoveAll(a))
	require.NoError(t, os.RemoveAll(b))
	snapshots("a", "b", "c")
	require.NoDirExists(t, a)
	require.NoDirExists(t, b)
	require.DirExists(t, c)
}

// Open removes user snapshots that a crash left unfinished, because they would hold on to the disk
// space of compacted blocks.
func TestUnfinishedUserSnapshot(t *testing.T) {
	dir := t.TempDir()
	unfinished, finished := filepath.Join(dir, "snapshots", "a"+durable.TmpSuffix), filepath.Join(dir, "snapshots", "b")
	for _, d := range []string{unfinished, finished} {
		require.NoError(t, os.MkdirAll(filepath.Join(d, "block", "chunks"), 0o777))
	}
	openFSM(t, Options{Dir: dir, Storage: storage.Options{Manual: true}}, "")
	require.NoDirExists(t, unfinished)
	require.DirExists(t, finished)
}

// The number of running tasks is limited. Further tasks fail on this node only, and WaitTask
// reports the error.
func TestTooManyTasks(t *testing.T) {
	f, l := newFSMWithDelete(t) // Nothing is flushed, so no cleanup can finish.
	for i := range maxRunningTasks + 1 {
		l.apply(t, entry.EncodeClean(fmt.Sprint("c", i)))
	}
	require.ErrorContains(t, waitTask(t, f, fmt.Sprint("c", maxRunningTasks)), "already running")
	require.Equal(t, maxRunningTasks, f.local.tasks.running())
	_, err := f.Storage().FlushOne()
	require.NoError(t, err)
	for i := range maxRunningTasks {
		require.NoError(t, waitTask(t, f, fmt.Sprint("c", i)))
	}
	l.apply(t, entry.EncodeClean("later"))
	require.NoError(t, waitTask(t, f, "later"))
	for i := range maxTaskResults + 10 {
		l.apply(t, entry.EncodeClean(fmt.Sprint("many", i)))
		require.NoError(t, waitTask(t, f, fmt.Sprint("many", i)))
	}
	require.ErrorIs(t, f.WaitTask(t.Context(), "c0"), ErrUnknownTask)
	require.LessOrEqual(t, len(f.local.tasks.results.jobs.known), maxTaskResults)
}

// Close interrupts the work that a task has started in the store, in particular the rewriting of
// blocks.
func TestCloseInterruptsStore(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	put(t, f, l, name("x"), base+minute, 2)
	f.Storage().Freeze()
	_, err := f.Storage().FlushOne()
	require.NoError(t, err)

	cleanups, end := make(chan int64), t.Context()
	require.True(t, f.local.tasks.start("endless", true, func(context.Context) error {
		for i := int64(1); end.Err() == nil; i++ {
			if err := f.Storage().Delete(base+i, base+i, equals(model.MetricNameLabel, "x")); err != nil {
				return err
			}
			if err := f.Storage().Clean(context.Background()); err != nil {
				return err
			}
			select {
			case cleanups <- i:
			default:
			}
		}
		return nil
	}))
	select {
	case <-cleanups:
	case <-time.After(deadline):
		require.FailNow(t, "no cleanup finished")
	}
	closed := make(chan error, 1)
	go func() { closed <- f.Close() }()
	select {
	case err := <-closed:
		require.NoError(t, err)
	case <-time.After(deadline):
		require.FailNow(t, "Close is blocked by the cleanups")
	}
	require.ErrorIs(t, waitTask(t, f, "endless"), context.Canceled)
}

// Close interrupts tasks and waits that would otherwise never finish.
func TestCloseInterrupts(t *testing.T) {
	f, l := newFSMWithDelete(t)
	l.apply(t, entry.EncodeClean("c"))
	waits := make(chan error, 1)
	go func() { waits <- f.Wait(t.Context(), 1000) }()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, f.WaitTask(ctx, "c"), context.Canceled)
	require.NoError(t, f.Close())
	require.ErrorIs(t, <-waits, ErrClosed)
	require.Error(t, waitTask(t, f, "c"))
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/logging"
)

var discard = slog.New(slog.DiscardHandler)

func testMetrics() *Metrics { return NewMetrics(prometheus.NewRegistry()) }

func newEntry(i uint64) *raft.Log {
	return &raft.Log{Index: i, Term: 1, Data: bytes.Repeat([]byte{byte(i)}, 300)}
}

// failingMeta makes segment rotation fail, to simulate a crash or a full disk before rotation.
type failingMeta struct {
	types.MetaStore
	fail atomic.Bool
}

func (m *failingMeta) CommitState(s types.PersistentState) error {
	if m.fail.Load() {
		return errors.New("no space left on device")
	}
	return m.MetaStore.CommitState(s)
}

func openTestBolt(t *testing.T, dir string) raft.StableStore {
	b, err := openBolt(filepath.Join(dir, stableFile), PartStable, inspectStable)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })
	return checksumStable{b, dir}
}

func openTestWAL(t *testing.T, dir string, meta types.MetaStore) *wal.WAL {
	require.NoError(t, os.MkdirAll(dir, 0o755))
	w, err := wal.Open(dir, wal.WithSegmentSize(4096), wal.WithLogger(logging.New(discard, "wal")), wal.WithMetaStore(meta))
	require.NoError(t, err)
	t.Cleanup(func() { _ = w.Close() })
	return w
}

// sealTail creates a log in dir whose last segment is sealed and has no successor. It returns the
// last index.
func sealTail(t *testing.T, dir string, entries uint64) uint64 {
	meta := &failingMeta{MetaStore: &metadb.BoltMetaDB{}}
	w := openTestWAL(t, dir, meta)
	meta.fail.Store(true)
	for i := uint64(1); ; i++ {
		l := newEntry(i)
		if entries == 1 {
			l.Data = make([]byte, 5000)
		}
		err := w.StoreLog(l)
		if errors.Is(err, types.ErrSealed) {
			require.NoError(t, w.Close())
			return i - 1
		}
		require.NoError(t, err)
	}
}

func TestRepairSealedTail(t *testing.T) {
	for _, entries := range []uint64{1, 0} {
		t.Run(fmt.Sprint(entries), func(t *testing.T) {
			dir := t.TempDir()
			last := sealTail(t, filepath.Join(dir, "wal"), entries)
			w := openTestWAL(t, filepath.Join(dir, "wal"), &metadb.BoltMetaDB{})
			require.ErrorIs(t, w.StoreLog(newEntry(last+1)), types.ErrSealed, "reopening the WAL must not fix the sealed tail")

			m := testMetrics()
			stable := openTestBolt(t, dir)
			h, err := newRepairingLog(w, stable, discard, m)
			require.NoError(t, err)
			for i := last + 1; i < last+50; i++ {
				require.NoError(t, h.StoreLog(newEntry(i)))
			}
			require.Equal(t, 1.0, testutil.ToFloat64(m.repairs))
			for i := uint64(1); i < last+50; i++ {
				var l raft.Log
				require.NoError(t, h.GetLog(i, &l))
				require.Equal(t, i, l.Index)
			}
			kept, err := stable.Get(keyRepairEntry)
			require.NoError(t, err)
			require.Empty(t, kept)
		})
	}
}

// The repair survives a crash at each of its steps.
func TestRepairInterrupted(t *testing.T) {
	for _, truncated := range []bool{false, true} {
		for _, n := range []uint64{1, 5} {
			t.Run(fmt.Sprint(truncated, n), func(t *testing.T) {
				dir := t.TempDir()
				w := openTestWAL(t, filepath.Join(dir, "wal"), &metadb.BoltMetaDB{})
				for i := uint64(1); i <= n; i++ {
					require.NoError(t, w.StoreLog(newEntry(i)))
				}
				stable := openTestBolt(t, dir)
				var buf bytes.Buffer
				require.NoError(t, (&wal.BinaryCodec{}).Encode(newEntry(n), &buf))
				require.NoError(t, stable.Set(keyRepairEntry, buf.Bytes()))
				if truncated {
					require.NoError(t, w.DeleteRange(n, n))
				}
				require.NoError(t, w.Close())

				h, err := newRepairingLog(openTestWAL(t, filepath.Join(dir, "wal"), &metadb.BoltMetaDB{}), stable,
					discard, testMetrics())
				require.NoError(t, err)
				last, err := h.LastIndex()
				require.NoError(t, err)
				require.Equal(t, n, last)
				require.NoError(t, h.StoreLog(newEntry(n+1)))
				var l raft.Log
				require.NoError(t, h.GetLog(n, &l))
				require.Equal(t, newEntry(n).Data, l.Data)
			})
		}
	}
}

// fakeLog is a log store whose disk can hang or fail.
type fakeLog struct {
	LogStore
	first, last uint64
	err         error
	hang        chan struct{}
	deleted     [][2]uint64
	stored      int
}

func (f *fakeLog) StoreLogs(ls []*raft.Log) error {
	if f.hang != nil {
		<-f.hang
	}
	if f.err == nil {
		f.stored += len(ls)
	}
	return f.err
}
func (f *fakeLog) FirstIndex() (uint64, error) { return f.first, nil }
func (f *fakeLog) LastIndex() (uint64, error)  { return f.last, nil }
func (f *fakeLog) IsMonotonic() bool           { return true }
func (f *fakeLog) GetLog(i uint64, l *raft.Log) error {
	return raft.ErrLogNotFound
}

func (f *fakeLog) DeleteRange(lo, hi uint64) error {
	f.deleted = append(f.deleted, [2]uint64{lo, hi})
	return nil
}

func testGuard(t *testing.T, log LogStore, keep uint64) (*guard, chan error) {
	fatal := make(chan error, 8)
	g := newGuard(log, Options{
		WriteTimeout: 50 * time.Millisecond, KeepFrom: func() uint64 { return keep }, Snapshot: func() uint64 { return keep },
		Logger: discard, Metrics: testMetrics(), OnFatal: func(err error) { fatal <- err },
	})
	t.Cleanup(func() { _ = g.Close() })
	return g, fatal
}

func zero() uint64 { return 0 }

func TestGuardHungDisk(t *testing.T) {
	f := &fakeLog{hang: make(chan struct{})}
	g, fatal := testGuard(t, f, 0)
	done := make(chan error, 1)
	go func() { done <- g.StoreLog(newEntry(1)) }()
	select {
	case err := <-fatal:
		require.ErrorContains(t, err, "hanging")
	case <-time.After(5 * time.Second):
		t.Fatal("the watchdog did not fire")
	}
	close(f.hang)
	require.Error(t, <-done, "a timed-out write must not be acknowledged when it completes")
	require.Error(t, g.StoreLog(newEntry(2)))
	require.Empty(t, fatal, "the fatal error must be reported only once")
}

func TestGuardFailedWriteIsNeverRetried(t *testing.T) {
	f := &fakeLog{err: errors.New("input/output error")}
	g, fatal := testGuard(t, f, 0)
	require.ErrorContains(t, g.StoreLog(newEntry(1)), "input/output")
	require.ErrorContains(t, <-fatal, "input/output")
	f.err = nil
	require.Error(t, g.StoreLog(newEntry(1)))
	require.Error(t, guardedStable{g, nil}.SetUint64([]byte("x"), 1))
	require.Zero(t, f.stored)
	require.True(t, g.IsMonotonic())
}

// Raft panics if it cannot persist its term, which would hide the real cause of the shutdown.
func TestFailedTermWriteStopsRaftGoroutine(t *testing.T) {
	g, fatal := testGuard(t, &fakeLog{err: errors.New("input/output error")}, 0)
	terms := raft.NewInmemStore()
	s := raftStable{guardedStable{g, terms}}
	require.NoError(t, s.SetUint64(keyCurrentTerm, 3))
	require.Error(t, g.StoreLog(newEntry(1)))
	require.ErrorContains(t, <-fatal, "input/output")
	require.NoError(t, s.SetUint64(keyCurrentTerm, 3), "rewriting the same term, as NewRaft does, must succeed")
	require.ErrorContains(t, s.SetUint64(keyLastVoteTerm, 4), "input/output", "Raft handles this error by rejecting the vote")
	ended := make(chan bool)
	go func() {
		defer close(ended)
		_ = s.SetUint64(keyCurrentTerm, 4)
		ended <- false
	}()
	_, returned := <-ended
	require.False(t, returned)
	term, err := terms.GetUint64(keyCurrentTerm)
	require.NoError(t, err)
	require.EqualValues(t, 3, term)
}

func TestGuardKeepsTheLogAfterTheOlderSnapshot(t *testing.T) {
	f := &fakeLog{first: 1, last: 100}
	g, _ := testGuard(t, f, 40)
	require.NoError(t, g.DeleteRange(1, 90)) // Log compaction.
	require.NoError(t, g.DeleteRange(41, 90))
	require.NoError(t, g.DeleteRange(1, 30))
	require.NoError(t, g.DeleteRange(95, 100)) // A conflicting suffix.
	require.NoError(t, g.DeleteRange(1, 100))  // An installed snapshot.
	require.Equal(t, [][2]uint64{{1, 40}, {1, 30}, {95, 100}, {1, 100}}, f.deleted)
}

func TestLogCache(t *testing.T) {
	f := &fakeLog{}
	c := newLogCache(f, 8, 1000) // Fits three entries of 300 bytes.
	for i := uint64(1); i <= 20; i++ {
		require.NoError(t, c.StoreLog(newEntry(i)))
		require.LessOrEqual(t, c.bytes, 1000)
	}
	var l raft.Log
	for i := uint64(18); i <= 20; i++ {
		require.NoError(t, c.GetLog(i, &l))
		require.Equal(t, i, l.Index)
	}
	require.ErrorIs(t, c.GetLog(17, &l), raft.ErrLogNotFound)
	require.NoError(t, c.DeleteRange(19, 20))
	require.ErrorIs(t, c.GetLog(20, &l), raft.ErrLogNotFound)
	require.Zero(t, c.bytes)

	// A conflicting suffix is replaced.
	e := newEntry(19)
	e.Term = 2
	require.NoError(t, c.StoreLog(e))
	require.NoError(t, c.GetLog(19, &l))
	require.Equal(t, uint64(2), l.Term)
	require.True(t, c.IsMonotonic())
	f.err = errors.New("disk")
	require.Error(t, c.StoreLog(newEntry(20)))
	require.ErrorIs(t, c.GetLog(20, &l), raft.ErrLogNotFound, "a failed write must not be cached")
}

func TestVerifyBounds(t *testing.T) {
	check := func(l *fakeLog, snapshot, corrupt uint64) error {
		s := &Stores{Log: l, base: &checksumLog{dir: "/x/wal"}, options: Options{Logger: discard}}
		return s.verifyBounds(NodeState{Snapshot: snapshot, Damaged: corrupt})
	}
	ok := &fakeLog{first: 50, last: 100}
	require.NoError(t, check(ok, 80, 0))
	require.NoError(t, check(ok, 49, 90))
	require.ErrorIs(t, check(ok, 48, 90), durable.ErrCorrupt, "gap between the snapshot and the log")
	require.ErrorIs(t, check(ok, 49, 101), durable.ErrCorrupt, "the log ends before the corrupt snapshot")
	require.ErrorIs(t, check(&fakeLog{}, 0, 10), durable.ErrCorrupt)
	require.NoError(t, check(&fakeLog{}, 10, 0))
	require.Empty(t, ok.deleted)
	require.NoError(t, check(ok, 200, 0))
	require.Equal(t, [][2]uint64{{50, 100}}, ok.deleted, "an installed snapshot replaces the log")
}

func TestUndoPartialBootstrap(t *testing.T) {
	dir := t.TempDir()
	b := openTestBolt(t, dir)
	s := &Stores{Log: &fakeLog{}, stable: b}
	require.NoError(t, s.undoPartialBootstrap(NodeState{}))
	require.NoError(t, b.SetUint64([]byte("CurrentTerm"), 1))
	require.NoError(t, s.undoPartialBootstrap(NodeState{}))
	term, err := b.GetUint64([]byte("CurrentTerm"))
	require.NoError(t, err)
	require.Zero(t, term)
	require.NoError(t, b.SetUint64([]byte("CurrentTerm"), 1))
	require.NoError(t, b.SetUint64([]byte("LastVoteTerm"), 1))
	require.NoError(t, b.Set([]byte("LastVoteCand"), []byte("n1")))
	require.NoError(t, s.undoPartialBootstrap(NodeState{}))
	term, _ = b.GetUint64([]byte("CurrentTerm"))
	require.Equal(t, uint64(1), term, "the term must be kept after a vote")
}

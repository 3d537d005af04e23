// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/testkit/filetest"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

func testOptions(t *testing.T, dir, kind string) Options {
	return Options{
		Dir: dir, Kind: kind, SegmentBytes: 64 << 10, WriteTimeout: time.Minute, KeepFrom: zero, Snapshot: zero, Applied: zero,
		Logger: discard, Metrics: testMetrics(), OnFatal: func(err error) { t.Errorf("fatal: %v", err) },
	}
}

func openTestStores(t *testing.T, dir, kind string) (*Stores, error) {
	s, err := Open(testOptions(t, dir, kind))
	if err == nil {
		t.Cleanup(func() { _ = s.Close() })
	}
	return s, err
}

func fillStores(t *testing.T, s *Stores, entries uint64) {
	require.NoError(t, s.Stable.SetUint64(keyCurrentTerm, 1))
	require.NoError(t, s.Stable.SetUint64(keyLastVoteTerm, 1))
	require.NoError(t, s.Stable.Set(keyLastVoteCand, []byte("n1@127.0.0.1:1")))
	for i := uint64(1); i <= entries; i++ {
		require.NoError(t, s.Log.StoreLog(newEntry(i)))
	}
}

// One flipped bit anywhere in log, meta data or vote is found at the next start, or changes nothing.
func TestEveryFlippedBitIsFound(t *testing.T) {
	t.Parallel()
	const entries = 40
	for _, kind := range []string{WAL, BoltDB} {
		whole := t.TempDir()
		s, err := openTestStores(t, whole, kind)
		require.NoError(t, err)
		fillStores(t, s, entries)
		require.NoError(t, s.Close())
		var files []string
		require.NoError(t, filepath.WalkDir(whole, func(p string, d os.DirEntry, err error) error {
			if !d.IsDir() {
				files = append(files, p)
			}
			return err
		}))
		for _, file := range files {
			rel, _ := filepath.Rel(whole, file)
			t.Run(kind+"/"+rel, func(t *testing.T) {
				good, err := os.ReadFile(file)
				require.NoError(t, err)
				var places []int // where something is written
				for i, c := range good {
					if c != 0 {
						places = append(places, i)
					}
				}
				step := 1 + len(places)/600
				if testing.Short() {
					step *= 8
				}
				found := 0
				for i := 0; i < len(places); i += step {
					if flipped(t, whole, rel, kind, good, places[i], byte(1)<<(i%8), entries) {
						found++
					}
				}
				t.Logf("%d bytes, %d flips found", len(good), found)
			})
		}
	}
}

// flipped opens a copy with one flipped bit and returns whether that was found out; if not, all must be as before.
func flipped(t *testing.T, whole, rel, kind string, good []byte, at int, bit byte, entries uint64) bool {
	dir := filepath.Join(t.TempDir(), "raft")
	require.NoError(t, os.CopyFS(dir, os.DirFS(whole)))
	bad := append([]byte(nil), good...)
	bad[at] ^= bit
	require.NoError(t, os.WriteFile(filepath.Join(dir, rel), bad, 0o644))
	defer os.RemoveAll(dir)
	name := fmt.Sprintf("%s at %d", rel, at)
	s, err := openTestStores(t, dir, kind)
	if err == nil {
		defer s.Close()
		err = s.verify(Known{})
	}
	if err != nil {
		require.ErrorIs(t, err, durable.ErrDamaged, name)
		require.ErrorContains(t, err, dir, name)
		return true
	}
	last, err := s.Log.LastIndex()
	require.NoError(t, err, name)
	if rel == endFile {
		return false
	}
	require.Equal(t, entries, last, name)
	for i := uint64(1); i <= entries; i++ {
		var l raft.Log
		require.NoError(t, s.Log.GetLog(i, &l), name)
		want := newEntry(i)
		require.Equal(t, want.Data, l.Data, name)
		require.Equal(t, want.Term, l.Term, name)
		require.Equal(t, want.Type, l.Type, name)
	}
	for _, key := range [][]byte{keyCurrentTerm, keyLastVoteTerm} {
		term, err := s.Stable.GetUint64(key)
		require.NoError(t, err, name)
		require.EqualValues(t, 1, term, name)
	}
	vote, err := s.Stable.Get(keyLastVoteCand)
	require.NoError(t, err, name)
	require.Equal(t, "n1@127.0.0.1:1", string(vote), name)
	require.NoError(t, s.Log.StoreLog(newEntry(entries+1)), name)
	return false
}

// The log may be cut at its end by Raft, and by nobody else.
func TestLogEnd(t *testing.T) {
	for _, kind := range []string{WAL, BoltDB} {
		dir := t.TempDir()
		reopen := func() *Stores {
			s, err := openTestStores(t, dir, kind)
			require.NoError(t, err)
			return s
		}
		s := reopen()
		fillStores(t, s, 20)
		require.NoError(t, s.Log.DeleteRange(15, 20)) // a conflict
		require.NoError(t, s.Close())
		s = reopen()
		require.NoError(t, s.verify(Known{}))
		mark, _ := s.base.end.get()
		require.Equal(t, uint64(14), mark)
		require.NoError(t, s.Log.StoreLog(&raft.Log{Index: 15, Term: 1, Data: []byte("x")}))
		require.NoError(t, s.Close())

		s = reopen()
		require.NoError(t, s.base.LogStore.DeleteRange(15, 15)) // behind its back
		require.NoError(t, s.Close())
		s = reopen()
		err := s.verify(Known{})
		require.ErrorIs(t, err, durable.ErrDamaged)
		require.ErrorContains(t, err, "entry 15 was durable")

		// An installed snapshot replaces it all.
		require.NoError(t, s.Log.DeleteRange(1, 14))
		require.NoError(t, s.verify(Known{}))
		require.NoError(t, s.Close())
		s = reopen()
		require.NoError(t, s.verify(Known{}))
		require.NoError(t, s.Close())
	}
}

// An entry keeps the extensions that it came with, and Raft's own copy does not change.
func TestEntryChecksum(t *testing.T) {
	s, err := openTestStores(t, t.TempDir(), WAL)
	require.NoError(t, err)
	l := newEntry(1)
	l.Extensions = []byte("chunk")
	require.NoError(t, s.guard.StoreLog(l))
	require.Equal(t, "chunk", string(l.Extensions))
	var got raft.Log
	require.NoError(t, s.guard.GetLog(1, &got))
	require.Equal(t, "chunk", string(got.Extensions))
	require.NoError(t, s.base.LogStore.StoreLog(newEntry(2))) // without a sum
	require.ErrorIs(t, s.base.GetLog(2, &got), durable.ErrDamaged)
}

// A damaged entry that Raft asks for is fatal, and Raft does not get to panic before that is reported.
func TestGuardReportsDamage(t *testing.T) {
	end, err := openEnd(filepath.Join(t.TempDir(), endFile), func() uint64 { return 0 }, discard)
	require.NoError(t, err)
	defer end.Close()
	log := &rottenLog{fakeLog{first: 1, last: 9}}
	g, fatal := testGuard(t, &sumLog{LogStore: log, dir: "/x/wal", end: end}, 6)
	var l raft.Log
	require.ErrorIs(t, g.GetLog(5, &l), raft.ErrLogNotFound, "a snapshot has it")
	require.Equal(t, [][2]uint64{{1, 5}}, log.deleted)
	require.Equal(t, 1.0, testutil.ToFloat64(g.options.Metrics.heals))
	require.Empty(t, fatal)
	require.ErrorIs(t, g.GetLog(7, &l), durable.ErrDamaged)
	require.ErrorContains(t, <-fatal, "/x/wal: entry 7")
}

type rottenLog struct{ fakeLog }

func (*rottenLog) GetLog(i uint64, l *raft.Log) error {
	*l = *newEntry(i)
	l.Extensions = []byte{sumVersion, 1, 2, 3, 4}
	return nil
}

func TestAsideKeepsTwo(t *testing.T) {
	path := filepath.Join(t.TempDir(), "wal")
	for _, ms := range []string{"101", "100", "102"} {
		require.NoError(t, os.MkdirAll(path+durable.DamagedSuffix+"-"+ms+"/x", 0o755))
	}
	require.NoError(t, os.Mkdir(path, 0o755))
	require.NoError(t, dropAside(path))
	left, err := filepath.Glob(path + "*")
	require.NoError(t, err)
	require.Equal(t, []string{path, path + ".damaged-101", path + ".damaged-102"}, left)
}

// ofVersion makes of a sum of this version that of another one.
func ofVersion(version byte, b []byte) []byte {
	sum := newerSum(version, binary.BigEndian.Uint32(b[1:]))
	out := binary.BigEndian.AppendUint32([]byte{version}, sum)
	return append(out, b[sumBytes:]...)
}

// refusedAsNewer insists that a start ends with entry.ErrNewer and sets nothing aside.
func refusedAsNewer(t *testing.T, data, kind, what string) {
	t.Helper()
	dir := filepath.Join(data, "raft")
	_, err := OpenVerified(testOptions(t, dir, kind), Known{}, func(*Damage) error { return nil })
	require.ErrorIs(t, err, entry.ErrNewer)
	require.NotErrorIs(t, err, durable.ErrDamaged)
	require.ErrorContains(t, err, what)
	aside, err := filepath.Glob(filepath.Join(dir, "*"+durable.DamagedSuffix+"*"))
	require.NoError(t, err)
	require.Empty(t, aside)
}

// An entry of a newer version is refused, and the log stays as it is; a version that is nothing but a flipped bit is
// damage like any other.
func TestNewerLogIsRefused(t *testing.T) {
	for _, kind := range []string{WAL, BoltDB} {
		for name, change := range map[string]func(ext []byte) []byte{
			"newer":   func(ext []byte) []byte { return ofVersion(sumVersion+1, ext) },
			"flipped": func(ext []byte) []byte { ext[0] ^= 2; return ext },
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				data := t.TempDir()
				dir := filepath.Join(data, "raft")
				s, err := openTestStores(t, dir, kind)
				require.NoError(t, err)
				fillStores(t, s, 5)
				l := newEntry(6)
				l.Extensions = change(binary.BigEndian.AppendUint32([]byte{sumVersion}, entrySum(l, nil)))
				require.NoError(t, s.base.LogStore.StoreLog(l))
				require.NoError(t, s.Close())
				if name == "newer" {
					refusedAsNewer(t, data, kind, "entry 6")
				}
				s, err = openTestStores(t, dir, kind)
				require.NoError(t, err)
				last, err := s.Log.LastIndex()
				require.NoError(t, err)
				require.Equal(t, uint64(6), last)
				if name == "flipped" {
					require.ErrorIs(t, s.verify(Known{}), durable.ErrDamaged)
				}
				require.NoError(t, s.Close())
			})
		}
	}
}

// Nor is a newer version's vote forgotten.
func TestNewerVoteIsRefused(t *testing.T) {
	data := t.TempDir()
	dir := filepath.Join(data, "raft")
	s, err := openTestStores(t, dir, WAL)
	require.NoError(t, err)
	fillStores(t, s, 5)
	require.NoError(t, s.Close())
	b, err := openBolt(filepath.Join(dir, stableFile), PartStable, nil)
	require.NoError(t, err)
	raw, err := b.Get(keyLastVoteCand)
	require.NoError(t, err)
	require.NoError(t, b.Set(keyLastVoteCand, ofVersion(sumVersion+1, raw)))
	require.NoError(t, b.Close())
	refusedAsNewer(t, data, WAL, string(keyLastVoteCand))
}

// Files that a start as root has left behind are not damaged: nothing is set aside, and the error says what to do.
func TestUnreadableFilesAreNotDamaged(t *testing.T) {
	for _, kind := range []string{WAL, BoltDB} {
		t.Run(kind, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "raft")
			s, err := openTestStores(t, dir, kind)
			require.NoError(t, err)
			fillStores(t, s, 10)
			require.NoError(t, s.Close())
			files := filetest.Below(t, dir)
			for _, name := range files {
				var err error
				filetest.AsStranger(t, dir, name, func() {
					var s *Stores
					if s, err = openTestStores(t, dir, kind); err == nil {
						err = s.verify(Known{})
					}
				})
				require.ErrorIs(t, err, syscall.EACCES, name)
				require.NotErrorIs(t, err, durable.ErrDamaged, name)
				require.ErrorContains(t, err, name)
				require.Equal(t, files, filetest.Below(t, dir))
			}
		})
	}
}

// refusingLog has entries that the system does not let anybody read.
type refusingLog struct {
	fakeLog
	err error
}

func (l *refusingLog) GetLog(uint64, *raft.Log) error {
	return &fs.PathError{Op: "read", Path: "x", Err: l.err}
}

// An entry that cannot be read is neither cut off nor replaced.
func TestUnreadableLogIsNotDamaged(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EIO, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ETIMEDOUT, syscall.EACCES, syscall.ESTALE} {
		end, err := openEnd(filepath.Join(t.TempDir(), endFile), func() uint64 { return 0 }, discard)
		require.NoError(t, err)
		l := &refusingLog{fakeLog{first: 1, last: 9}, errno}
		s := &sumLog{LogStore: l, dir: "/x/wal", end: end}
		for _, snap := range []uint64{0, 5, 9} { // after it, and before: there damage would only be cut off
			_, err = verifyLog(s, snap, discard)
			require.ErrorIs(t, err, errno)
			require.NotErrorIs(t, err, durable.ErrDamaged)
		}
		require.Empty(t, l.deleted)
		require.NoError(t, end.Close())
		g, fatal := testGuard(t, s, 0)
		require.ErrorIs(t, g.GetLog(3, &raft.Log{}), errno)
		require.ErrorIs(t, <-fatal, errno, "Raft must not panic at it")
	}
}

// What a store cannot say of a file, the file says itself before it is set aside.
func TestReadable(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "a", "b")
	require.NoError(t, os.Mkdir(filepath.Dir(name), 0o755))
	require.NoError(t, os.WriteFile(name, []byte("x"), 0o644))
	require.NoError(t, readable(dir))
	require.NoError(t, readable(filepath.Join(dir, "missing")))
	var err error
	filetest.AsStranger(t, dir, name, func() { err = readable(dir) })
	require.True(t, errors.Is(err, syscall.EACCES), "%v", err)
}

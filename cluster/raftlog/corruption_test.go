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
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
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

// A single flipped bit in the log, its metadata or the stable store is either detected at the next
// startup or has no effect.
func TestEveryFlippedBitIsFound(t *testing.T) {
	t.Parallel()
	const entries = 40
	for _, kind := range []string{WAL, BoltDB} {
		original := t.TempDir()
		s, err := openTestStores(t, original, kind)
		require.NoError(t, err)
		fillStores(t, s, entries)
		require.NoError(t, s.Close())
		var files []string
		require.NoError(t, filepath.WalkDir(original, func(p string, d os.DirEntry, err error) error {
			if !d.IsDir() {
				files = append(files, p)
			}
			return err
		}))
		for _, file := range files {
			rel, _ := filepath.Rel(original, file)
			t.Run(kind+"/"+rel, func(t *testing.T) {
				good, err := os.ReadFile(file)
				require.NoError(t, err)
				var offsets []int // Offsets of the non-zero bytes.
				for i, c := range good {
					if c != 0 {
						offsets = append(offsets, i)
					}
				}
				step := 1 + len(offsets)/600
				if testing.Short() {
					step *= 8
				}
				found := 0
				for i := 0; i < len(offsets); i += step {
					if flipDetected(t, original, rel, kind, good, offsets[i], byte(1)<<(i%8), entries) {
						found++
					}
				}
				t.Logf("%d bytes, %d bit flips detected", len(good), found)
			})
		}
	}
}

// flipDetected opens a copy of the stores with one bit flipped and reports whether the corruption
// was detected. If it was not, the contents must be unchanged.
func flipDetected(t *testing.T, original, rel, kind string, good []byte, at int, bit byte, entries uint64) bool {
	dir := filepath.Join(t.TempDir(), "raft")
	require.NoError(t, os.CopyFS(dir, os.DirFS(original)))
	bad := append([]byte(nil), good...)
	bad[at] ^= bit
	require.NoError(t, os.WriteFile(filepath.Join(dir, rel), bad, 0o644))
	defer os.RemoveAll(dir)
	name := fmt.Sprintf("%s at %d", rel, at)
	s, err := openTestStores(t, dir, kind)
	if err == nil {
		defer s.Close()
		err = s.verify(NodeState{})
	}
	if err != nil {
		require.ErrorIs(t, err, durable.ErrCorrupt, name)
		require.ErrorContains(t, err, dir, name)
		return true
	}
	last, err := s.Log.LastIndex()
	require.NoError(t, err, name)
	if rel == endMarkerFile {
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

// Truncation of the log's tail is reported as corruption unless Raft requested it.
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
		require.NoError(t, s.Log.DeleteRange(15, 20)) // Raft removes conflicting entries.
		require.NoError(t, s.Close())
		s = reopen()
		require.NoError(t, s.verify(NodeState{}))
		mark, _ := s.base.end.get()
		require.Equal(t, uint64(14), mark)
		require.NoError(t, s.Log.StoreLog(&raft.Log{Index: 15, Term: 1, Data: []byte("x")}))
		require.NoError(t, s.Close())

		s = reopen()
		require.NoError(t, s.base.LogStore.DeleteRange(15, 15)) // Bypasses the end marker.
		require.NoError(t, s.Close())
		s = reopen()
		err := s.verify(NodeState{})
		require.ErrorIs(t, err, durable.ErrCorrupt)
		require.ErrorContains(t, err, "entry 15 was durable")

		// An installed snapshot replaces the whole log.
		require.NoError(t, s.Log.DeleteRange(1, 14))
		require.NoError(t, s.verify(NodeState{}))
		require.NoError(t, s.Close())
		s = reopen()
		require.NoError(t, s.verify(NodeState{}))
		require.NoError(t, s.Close())
	}
}

// The checksum preserves an entry's extensions and does not modify Raft's copy of the entry.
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
	require.NoError(t, s.base.LogStore.StoreLog(newEntry(2))) // Stored without a checksum.
	require.ErrorIs(t, s.base.GetLog(2, &got), durable.ErrCorrupt)
}

// Reading a corrupt entry is fatal, and the error is reported before Raft can panic.
func TestGuardReportsCorruption(t *testing.T) {
	end, err := openEndMarker(filepath.Join(t.TempDir(), endMarkerFile), func() uint64 { return 0 }, discard)
	require.NoError(t, err)
	defer end.Close()
	log := &corruptLog{fakeLog{first: 1, last: 9}}
	g, fatal := testGuard(t, &checksumLog{LogStore: log, dir: "/x/wal", end: end}, 6)
	var l raft.Log
	require.ErrorIs(t, g.GetLog(5, &l), raft.ErrLogNotFound, "a snapshot covers the entry")
	require.Equal(t, [][2]uint64{{1, 5}}, log.deleted)
	require.Equal(t, 1.0, testutil.ToFloat64(g.options.Metrics.repairs))
	require.Empty(t, fatal)
	require.ErrorIs(t, g.GetLog(7, &l), durable.ErrCorrupt)
	require.ErrorContains(t, <-fatal, "/x/wal: entry 7")
}

type corruptLog struct{ fakeLog }

func (*corruptLog) GetLog(i uint64, l *raft.Log) error {
	*l = *newEntry(i)
	l.Extensions = []byte{checksumVersion, 1, 2, 3, 4}
	return nil
}

func TestPruneQuarantined(t *testing.T) {
	path := filepath.Join(t.TempDir(), "wal")
	for _, ms := range []string{"101", "100", "102"} {
		require.NoError(t, os.MkdirAll(path+durable.CorruptSuffix+"-"+ms+"/x", 0o755))
	}
	require.NoError(t, os.Mkdir(path, 0o755))
	require.NoError(t, pruneQuarantined(path))
	left, err := filepath.Glob(path + "*")
	require.NoError(t, err)
	require.Equal(t, []string{path, path + ".damaged-101", path + ".damaged-102"}, left)
}

// withVersion converts a checksummed value to the given checksum version.
func withVersion(version byte, b []byte) []byte {
	sum := newerChecksum(version, binary.BigEndian.Uint32(b[1:]))
	out := binary.BigEndian.AppendUint32([]byte{version}, sum)
	return append(out, b[checksumHeaderSize:]...)
}

// requireRejectedAsNewer asserts that opening the stores fails with entry.ErrNewer and quarantines
// nothing.
func requireRejectedAsNewer(t *testing.T, data, kind, message string) {
	t.Helper()
	dir := filepath.Join(data, "raft")
	_, err := OpenVerified(testOptions(t, dir, kind), NodeState{}, func(*CorruptionError) error { return nil })
	require.ErrorIs(t, err, entry.ErrNewer)
	require.NotErrorIs(t, err, durable.ErrCorrupt)
	require.ErrorContains(t, err, message)
	quarantined, err := filepath.Glob(filepath.Join(dir, "*"+durable.CorruptSuffix+"*"))
	require.NoError(t, err)
	require.Empty(t, quarantined)
}

// An entry written by a newer version is rejected and the log is left untouched. A bit flip in the
// version byte is treated as ordinary corruption.
func TestNewerLogIsRejected(t *testing.T) {
	for _, kind := range []string{WAL, BoltDB} {
		for name, change := range map[string]func(ext []byte) []byte{
			"newer":   func(ext []byte) []byte { return withVersion(checksumVersion+1, ext) },
			"flipped": func(ext []byte) []byte { ext[0] ^= 2; return ext },
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				data := t.TempDir()
				dir := filepath.Join(data, "raft")
				s, err := openTestStores(t, dir, kind)
				require.NoError(t, err)
				fillStores(t, s, 5)
				l := newEntry(6)
				l.Extensions = change(binary.BigEndian.AppendUint32([]byte{checksumVersion}, entryChecksum(l, nil)))
				require.NoError(t, s.base.LogStore.StoreLog(l))
				require.NoError(t, s.Close())
				if name == "newer" {
					requireRejectedAsNewer(t, data, kind, "entry 6")
				}
				s, err = openTestStores(t, dir, kind)
				require.NoError(t, err)
				last, err := s.Log.LastIndex()
				require.NoError(t, err)
				require.Equal(t, uint64(6), last)
				if name == "flipped" {
					require.ErrorIs(t, s.verify(NodeState{}), durable.ErrCorrupt)
				}
				require.NoError(t, s.Close())
			})
		}
	}
}

// A vote written by a newer version is rejected rather than discarded.
func TestNewerVoteIsRejected(t *testing.T) {
	data := t.TempDir()
	dir := filepath.Join(data, "raft")
	s, err := openTestStores(t, dir, WAL)
	require.NoError(t, err)
	fillStores(t, s, 5)
	require.NoError(t, s.Close())
	b, err := openBolt(filepath.Join(dir, stableFile), PartStable, inspectStable)
	require.NoError(t, err)
	raw, err := b.Get(keyLastVoteCand)
	require.NoError(t, err)
	require.NoError(t, b.Set(keyLastVoteCand, withVersion(checksumVersion+1, raw)))
	require.NoError(t, b.Close())
	requireRejectedAsNewer(t, data, WAL, string(keyLastVoteCand))
}

// Files without read permission, such as those left by a run as root, are not corrupt. Nothing is
// quarantined, and the error names the file.
func TestUnreadableFilesAreNotDamaged(t *testing.T) {
	for _, kind := range []string{WAL, BoltDB} {
		t.Run(kind, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "raft")
			s, err := openTestStores(t, dir, kind)
			require.NoError(t, err)
			fillStores(t, s, 10)
			require.NoError(t, s.Close())
			files := filetest.ListFiles(t, dir)
			for _, name := range files {
				var err error
				filetest.AsUnprivilegedUser(t, dir, name, func() {
					var s *Stores
					if s, err = openTestStores(t, dir, kind); err == nil {
						err = s.verify(NodeState{})
					}
				})
				require.ErrorIs(t, err, syscall.EACCES, name)
				require.NotErrorIs(t, err, durable.ErrCorrupt, name)
				require.ErrorContains(t, err, name)
				require.Equal(t, files, filetest.ListFiles(t, dir))
			}
		})
	}
}

// unreadableLog is a log store whose reads fail with an OS error.
type unreadableLog struct {
	fakeLog
	err error
}

func (l *unreadableLog) GetLog(uint64, *raft.Log) error {
	return &fs.PathError{Op: "read", Path: "x", Err: l.err}
}

// An entry that cannot be read because of an OS error is neither truncated nor replaced.
func TestUnreadableLogIsNotCorrupt(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ETIMEDOUT, syscall.EACCES, syscall.ESTALE} {
		end, err := openEndMarker(filepath.Join(t.TempDir(), endMarkerFile), func() uint64 { return 0 }, discard)
		require.NoError(t, err)
		l := &unreadableLog{fakeLog{first: 1, last: 9}, errno}
		s := &checksumLog{LogStore: l, dir: "/x/wal", end: end}
		// Cover both sides of the snapshot index. Corruption before it would be truncated.
		for _, snap := range []uint64{0, 5, 9} {
			_, err = verifyLog(s, snap, discard)
			require.ErrorIs(t, err, errno)
			require.NotErrorIs(t, err, durable.ErrCorrupt)
		}
		require.Empty(t, l.deleted)
		require.NoError(t, end.Close())
		g, fatal := testGuard(t, s, 0)
		require.ErrorIs(t, g.GetLog(3, &raft.Log{}), errno)
		require.ErrorIs(t, <-fatal, errno, "the error must be reported before Raft can panic")
	}
}

// A bad sector would otherwise fail every start.
func TestLogWithBadSectorIsCorrupt(t *testing.T) {
	end, err := openEndMarker(filepath.Join(t.TempDir(), endMarkerFile), func() uint64 { return 0 }, discard)
	require.NoError(t, err)
	defer end.Close()
	s := &checksumLog{LogStore: &unreadableLog{fakeLog{first: 1, last: 9}, syscall.EIO}, dir: "/x/wal", end: end}
	_, err = verifyLog(s, 5, discard)
	require.ErrorIs(t, err, durable.ErrCorrupt)
}

// checkReadable reports the OS errors that a store may hide, so that an unreadable file is not
// quarantined as corrupt.
func TestReadable(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "a", "b")
	require.NoError(t, os.Mkdir(filepath.Dir(name), 0o755))
	require.NoError(t, os.WriteFile(name, []byte("x"), 0o644))
	require.NoError(t, checkReadable(dir))
	require.NoError(t, checkReadable(filepath.Join(dir, "missing")))
	var err error
	filetest.AsUnprivilegedUser(t, dir, name, func() { err = checkReadable(dir) })
	require.True(t, errors.Is(err, syscall.EACCES), "%v", err)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

var discard = slog.New(slog.DiscardHandler)

func verifyQuick(dir string) error { return snapshot.Verifier(false)(dir) }

func testStore(t *testing.T, dir string) *Store {
	s, err := open(dir, discard, snapshot.Suspects{}, verifyQuick)
	require.NoError(t, err)
	s.Attach("a", nil)
	return s
}

func create(t *testing.T, s *Store, index uint64) *sink {
	k, err := s.Create(1, index, 2, raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "b:1"}}}, 1, nil)
	require.NoError(t, err)
	return k.(*sink)
}

var testBlock = ulid.MustParse("01ARZ3NDEKTSV4RRFFQ69G5FAV")

var testFiles = map[string]string{
	"meta.json":               "{}",
	"empty":                   "",
	"chunks/000001":           strings.Repeat("c", 300_000),
	strings.Repeat("long", 5): "a name",
}

func testFile(name, content string) blocks.File {
	return blocks.File{Path: name, Size: int64(len(content)), CRC32C: crc32.Checksum([]byte(content), durable.Castagnoli)}
}

func testManifest() snapshot.Manifest {
	b := blocks.Files{ULID: testBlock, MaxTime: 10, Pos: 3}
	for name, content := range testFiles {
		b.Files = append(b.Files, testFile(name, content))
	}
	return snapshot.Manifest{Version: 2, Index: 7, Term: 2, State: testFile("state", "the state"), Blocks: []blocks.Files{b}}
}

func manifestBytes(t testing.TB, m snapshot.Manifest) []byte {
	b, err := json.Marshal(m)
	require.NoError(t, err)
	return durable.AppendChecksum(append(b, '\n'), b)
}

// writeFiles fills dir as fsm.Snapshot.Persist does.
func writeFiles(t *testing.T, dir string) {
	write := func(name string, content []byte) {
		p := filepath.Join(dir, filepath.FromSlash(name))
		require.NoError(t, os.MkdirAll(filepath.Dir(p), 0o755))
		require.NoError(t, os.WriteFile(p, content, 0o644))
	}
	for name, content := range testFiles {
		write("blocks/"+testBlock.String()+"/"+name, []byte(content))
	}
	write("state", []byte("the state"))
	write(snapshot.ManifestName, manifestBytes(t, testManifest()))
}

// takeSnapshot creates a local snapshot the way Persist and Raft do, and returns its ID.
func takeSnapshot(t *testing.T, s *Store, index uint64) string {
	k := create(t, s, index)
	writeFiles(t, k.dataDir())
	require.NoError(t, k.Close())
	require.NoError(t, k.Close(), "Raft calls Close twice")
	return k.ID()
}

// readOffer returns the bytes that Raft would send, and checks them against the announced size.
func readOffer(t *testing.T, s *Store, id string) []byte {
	meta, r, err := s.Open(id)
	require.NoError(t, err)
	b, err := io.ReadAll(r)
	require.NoError(t, err)
	require.NoError(t, r.Close())
	require.Equal(t, meta.Size, int64(len(b)), "the announced size must be exact")
	return b
}

// receive writes b to a new sink the way InstallSnapshot does.
func receive(t *testing.T, s *Store, index uint64, b []byte) error {
	k := create(t, s, index)
	for len(b) > 0 {
		n, err := k.Write(b[:min(len(b), 1000)])
		if err != nil {
			require.NoError(t, k.Cancel())
			return err
		}
		b = b[n:]
	}
	return k.Close()
}

func TestSnapshotOfferAndInstall(t *testing.T) {
	from, to := testStore(t, t.TempDir()), testStore(t, t.TempDir())
	id := takeSnapshot(t, from, 7)
	sent := readOffer(t, from, id)

	require.ErrorIs(t, receive(t, to, 7, sent), ErrFetching)
	staged := filepath.Join(to.dir, "fetched")
	fetched := false
	to.onOffer = func(o *offer, dst string) error {
		require.Equal(t, id, o.Snapshot)
		require.Equal(t, "a", o.Node)
		require.Equal(t, testManifest().State, o.manifest.State)
		if !fetched {
			return ErrFetching
		}
		require.NoError(t, os.Remove(dst))
		return os.Rename(staged, dst)
	}
	require.ErrorIs(t, receive(t, to, 7, sent), ErrFetching)
	_, ok := to.Latest()
	require.False(t, ok)
	fetched = true
	require.NoError(t, os.Mkdir(staged, 0o755))
	writeFiles(t, staged)
	require.NoError(t, receive(t, to, 7, sent))

	dir, ok := to.Latest()
	require.True(t, ok)
	require.NoError(t, snapshot.Verifier(true)(dir))
	list, err := to.List()
	require.NoError(t, err)
	require.Len(t, list, 1)
	require.Equal(t, "a", string(list[0].Configuration.Servers[0].ID))

	// An installed snapshot can be reopened and offered to other nodes.
	again := testStore(t, filepath.Dir(to.dir))
	again.Attach("a node with a longer name", nil)
	o, err := parseOffer(readOffer(t, again, list[0].ID))
	require.Error(t, err, "a node ID must not contain spaces")
	require.Nil(t, o)
	again.Attach("longer-name", nil)
	o, err = parseOffer(readOffer(t, again, list[0].ID))
	require.NoError(t, err)
	require.Equal(t, "longer-name", o.Node)
}

func TestSnapshotReapWaitsForReaders(t *testing.T) {
	s := testStore(t, t.TempDir())
	first := takeSnapshot(t, s, 1)
	_, r, err := s.Open(first)
	require.NoError(t, err)
	_, r2, err := s.Open(first)
	require.NoError(t, err)
	for i := uint64(2); i < 5; i++ {
		takeSnapshot(t, s, i)
	}
	require.Equal(t, uint64(3), s.Oldest())
	list, err := s.List()
	require.NoError(t, err)
	require.Len(t, list, retainSnapshots)
	require.DirExists(t, filepath.Join(s.dir, first))
	_, err = io.Copy(io.Discard, r)
	require.NoError(t, err, "a reaped snapshot must stay readable")
	require.NoError(t, r.Close())
	require.NoError(t, r.Close(), "twice")
	require.DirExists(t, filepath.Join(s.dir, first), "the second reader still pins the snapshot")
	_, _, err = s.Open(first)
	require.ErrorIs(t, err, os.ErrNotExist)
	require.NoError(t, r2.Close())
	require.NoDirExists(t, filepath.Join(s.dir, first))
	es, err := os.ReadDir(s.dir)
	require.NoError(t, err)
	require.Len(t, es, retainSnapshots)
}

func TestSnapshotCancelAndLeftovers(t *testing.T) {
	dir := t.TempDir()
	s := testStore(t, dir)
	k := create(t, s, 1)
	writeFiles(t, k.dataDir())
	require.NoError(t, k.Cancel())
	require.Error(t, k.Close())
	k = create(t, s, 2)
	_, err := k.Write([]byte("the beginning of an offer"))
	require.NoError(t, err)
	require.NoError(t, k.Cancel())
	k = create(t, s, 3) // Simulate a crash by never closing the sink.
	writeFiles(t, k.dataDir())
	_, ok := s.Latest()
	require.False(t, ok)
	require.Error(t, create(t, s, 4).Close(), "a snapshot without files")
	s = testStore(t, dir)
	es, err := os.ReadDir(s.dir)
	require.NoError(t, err)
	require.Empty(t, es)
}

func TestCorruptSnapshotIsQuarantined(t *testing.T) {
	for name, corrupt := range map[string]func(t *testing.T, dir string){
		"meta": func(t *testing.T, dir string) {
			b, err := os.ReadFile(filepath.Join(dir, metaName))
			require.NoError(t, err)
			b[5] ^= 4
			require.NoError(t, os.WriteFile(filepath.Join(dir, metaName), b, 0o644))
		},
		"no meta": func(t *testing.T, dir string) { require.NoError(t, os.Remove(filepath.Join(dir, metaName))) },
		"no manifest": func(t *testing.T, dir string) {
			require.NoError(t, os.Remove(filepath.Join(dir, dataName, snapshot.ManifestName)))
		},
		"missing": func(t *testing.T, dir string) { require.NoError(t, os.Remove(filepath.Join(dir, dataName, "state"))) },
		"truncated": func(t *testing.T, dir string) {
			require.NoError(t, os.Truncate(filepath.Join(dir, dataName, "state"), 3))
		},
		"fsm": func(*testing.T, string) {},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := testStore(t, dir)
			good, bad := takeSnapshot(t, s, 5), takeSnapshot(t, s, 6)
			corrupt(t, filepath.Join(s.dir, bad))
			s, err := open(dir, discard, snapshot.Suspects{}, func(d string) error {
				if name == "fsm" && strings.Contains(d, bad) {
					return errors.New("a block is short")
				}
				return verifyQuick(d)
			})
			require.NoError(t, err)
			latest, ok := s.Latest()
			require.True(t, ok)
			require.Contains(t, latest, good)
			require.DirExists(t, filepath.Join(s.dir, bad+durable.CorruptSuffix))
			require.Equal(t, uint64(6), s.CorruptIndex())
			require.Zero(t, s.Oldest(), "with only one snapshot, the whole log must be kept")
		})
	}
}

// A flipped bit in a chunk segment is detected only by a full verification, which the verify-all
// marker requests for one startup.
func TestVerifyAll(t *testing.T) {
	dir := t.TempDir()
	s := testStore(t, dir)
	good, bad := takeSnapshot(t, s, 5), takeSnapshot(t, s, 6)
	chunks := filepath.Join(s.dataDir(bad), "blocks", testBlock.String(), "chunks", "000001")
	b, err := os.ReadFile(chunks)
	require.NoError(t, err)
	b[1000] ^= 1
	require.NoError(t, os.WriteFile(chunks, b, 0o644))
	mark := filepath.Join(dir, verifyAllName)

	s, err = Open(dir, discard)
	require.NoError(t, err)
	require.Equal(t, bad, s.NewestID())
	require.NoError(t, os.WriteFile(mark, nil, 0o644))
	s, err = Open(dir, discard)
	require.NoError(t, err)
	require.Equal(t, good, s.NewestID())
	require.NoFileExists(t, mark)
}

// Files without read permission, such as those left by a run as root, are not corrupt. Nothing is
// quarantined, and the error names the remedy.
func TestUnreadableFilesAreNotDamaged(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(dir, discard)
	require.NoError(t, err)
	takeSnapshot(t, s, 7)
	takeSnapshot(t, s, 8)
	files := filetest.ListFiles(t, dir)
	require.NotEmpty(t, files)
	for _, name := range files {
		if filepath.Base(filepath.Dir(name)) == "chunks" || filepath.Base(name) == "index" {
			continue // Chunk segments and indexes are checked only by size.
		}
		var err error
		filetest.AsUnprivilegedUser(t, dir, name, func() { _, err = Open(dir, discard) })
		require.ErrorIs(t, err, syscall.EACCES, name)
		require.ErrorContains(t, err, name)
		require.ErrorContains(t, err, "chown -R")
		require.Equal(t, files, filetest.ListFiles(t, dir), name)
		s, err := Open(dir, discard)
		require.NoError(t, err)
		index, _ := s.Newest()
		require.EqualValues(t, 8, index)
	}
}

func makeOffer(t testing.TB, node, id string, m snapshot.Manifest) []byte {
	return encodeOffer(node, raft.SnapshotMeta{ID: id, Index: 7, Term: 2}, manifestBytes(t, m))
}

func TestOfferIsChecked(t *testing.T) {
	good := makeOffer(t, "a", "2-7-100", testManifest())
	_, err := parseOffer(good)
	require.NoError(t, err)

	requireRejected := func(b []byte, why string) {
		t.Helper()
		to := testStore(t, t.TempDir())
		to.onOffer = func(*offer, string) error { t.Error("an invalid offer was accepted: " + why); return nil }
		err := receive(t, to, 7, b)
		require.Error(t, err, why)
		es, err := os.ReadDir(to.dir)
		require.NoError(t, err)
		require.Empty(t, es, "a rejected offer must leave no files")
	}
	requireRejected(nil, "empty")
	requireRejected(good[:len(good)/2], "half")
	requireRejected(append(bytes.Clone(good), '\n'), "trailing byte")
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		b := bytes.Clone(good)
		b[rng.IntN(len(b))] ^= 1 << rng.IntN(8)
		requireRejected(b, "a flipped bit")
	}
	requireRejected(makeOffer(t, "../a", "2-7-100", testManifest()), "node id")
	for _, id := range []string{"../../x", "2-7-100.tmp", "02-7-100", "3-7-100", "2-8-100", "2-7", ""} {
		requireRejected(makeOffer(t, "a", id, testManifest()), "snapshot id "+id)
	}
	for _, name := range []string{"../x", "/etc/x", "a/../../x", "./x", "a//b", "", ".", "meta.json", "x.part"} {
		m := testManifest()
		m.Blocks[0].Files = append(m.Blocks[0].Files, testFile(name, "x"))
		requireRejected(makeOffer(t, "a", "2-7-100", m), "file "+name)
	}
	for _, name := range []string{"../state", "manifest.json", "blocks", ""} {
		m := testManifest()
		m.State.Path = name
		requireRejected(makeOffer(t, "a", "2-7-100", m), "state file "+name)
	}
	m := testManifest()
	m.Blocks = append(m.Blocks, m.Blocks[0])
	requireRejected(makeOffer(t, "a", "2-7-100", m), "duplicate block")
	m = testManifest()
	m.Blocks[0].Files[0].Size = -1
	requireRejected(makeOffer(t, "a", "2-7-100", m), "size")
	m = testManifest()
	m.Version = 99
	requireRejected(makeOffer(t, "a", "2-7-100", m), "version")

	to := testStore(t, t.TempDir())
	require.ErrorContains(t, receive(t, to, 8, good), "index 8", "the offer does not match the index that Raft installs")
	k := create(t, to, 7)
	_, err = k.Write(make([]byte, maxOffer+1))
	require.ErrorIs(t, err, errBadOffer)
}

func FuzzParseOffer(f *testing.F) {
	good := makeOffer(f, "a", "2-7-100", testManifest())
	f.Add(good[:len(good)-durable.ChecksumLength])
	f.Add([]byte("{}\n"))
	f.Fuzz(func(t *testing.T, body []byte) {
		// Append a valid checksum, or no input would reach the parser.
		o, err := parseOffer(durable.AppendChecksum(bytes.Clone(body), body))
		if err != nil {
			require.ErrorIs(t, err, errBadOffer)
			return
		}
		require.Equal(t, "state", o.manifest.State.Path)
		for _, b := range o.manifest.Blocks {
			for _, x := range b.Files {
				require.True(t, filepath.IsLocal(x.Path))
			}
		}
	})
}

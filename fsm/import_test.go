// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

const importName = "00000000000000aa"

// importEntry returns an import entry for one block of floats. Each row holds a series number, a
// time in minutes after base, and a value.
func importEntry(t *testing.T, f *FSM, files importFiles, rows ...[3]int64) []byte {
	t.Helper()
	block := map[int]map[int64]storage.Sample{}
	for _, r := range rows {
		if block[int(r[0])] == nil {
			block[int(r[0])] = map[int64]storage.Sample{}
		}
		ts := base + r[1]*minute
		block[int(r[0])][ts] = storage.Sample{T: ts, V: float64(r[2])}
	}
	p := prepare(t, f, filepath.Join(string(files), importName), block)
	return entry.EncodeImport(entry.Import{ID: importName, Blocks: []blocks.Files{p.Files}})
}

// outcomeOfImport compares the imported samples with the existing ones, as storage does in the
// background, and returns the result.
func outcomeOfImport(t *testing.T, f *FSM) storage.ImportStats {
	t.Helper()
	for worked := true; worked; {
		var err error
		worked, err = f.Storage().DeduplicateOne()
		require.NoError(t, err)
	}
	st, err := f.ImportOutcome(t.Context(), importName)
	require.NoError(t, err)
	return st
}

// A node that cannot get the files of an import stops, because its state would otherwise diverge.
func TestImportWithoutFiles(t *testing.T) {
	f, l := newSingleNode(t)
	files := importFiles(t.TempDir())
	entry := importEntry(t, f, files, [3]int64{1, 0, 7})
	f.SetImportFiles(noFiles{})
	require.Contains(t, l.propose(t, entry).Err, "no node has the files")
	require.ErrorContains(t, f.Err(), "files of import "+importName)
}

type noFiles struct{}

func (noFiles) Ensure(context.Context, uint64, entry.Import) (string, error) {
	return "", errors.New("no node has the files")
}

// An import is rejected if it contains samples from the future, like an append, or is not a block.
func TestPrepareImportRejectsInvalidBlocks(t *testing.T) {
	f, _ := newSingleNode(t)
	files := importFiles(t.TempDir())
	p := prepare(t, f, string(files), map[int]map[int64]storage.Sample{1: {base: {T: base, V: 1}}})
	src := filepath.Join(string(files), p.ULID.String())
	for _, trusted := range []bool{false, true} {
		_, err := f.Storage().PrepareImport(t.Context(), src, t.TempDir(), base-1, trusted)
		require.ErrorIs(t, err, storage.ErrImport)
		require.ErrorContains(t, err, "future")
		_, err = f.Storage().PrepareImport(t.Context(), t.TempDir(), t.TempDir(), math.MaxInt64, trusted)
		require.ErrorIs(t, err, storage.ErrImport, "the directory is not a block")
	}
}

// smallDisk mounts a file system with space for a few megabytes and a few hundred files.
func smallDisk(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	filetest.Mount(t, dir, "size=16m,nr_inodes=300")
	return dir
}

// exhaustInodes creates files in dir until the file system cannot hold another one.
func exhaustInodes(t *testing.T, dir string) {
	t.Helper()
	require.NoError(t, os.Mkdir(dir, 0o777))
	for i := 0; ; i++ {
		f, err := os.Create(filepath.Join(dir, strconv.Itoa(i)))
		if errors.Is(err, syscall.ENOSPC) {
			return
		}
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
}

// requireWaitsForDiskSpace checks that apply blocks on a full disk, and completes once the
// directory filler is removed.
func requireWaitsForDiskSpace(t *testing.T, f *FSM, filler string, apply func()) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		apply()
	}()
	select {
	case <-done:
		require.FailNow(t, "the entry did not wait for disk space", "%v", f.Err())
	case <-time.After(3 * osRetryInterval):
	}
	require.NoError(t, f.Err())
	require.NoError(t, os.RemoveAll(filler))
	select {
	case <-done:
	case <-time.After(deadline):
		require.FailNow(t, "the entry is still waiting although disk space is available")
	}
	require.NoError(t, f.Err())
}

// A delete needs no disk space, so it takes effect immediately on a full disk.
func TestDeleteOnFullDisk(t *testing.T) {
	dir := smallDisk(t)
	f := openFSM(t, Options{Dir: dir, Storage: storage.Options{Manual: true}}, "")
	l := newLog(f)
	put(t, f, l, name("a"), base, 1)
	f.Storage().Freeze()
	_, err := f.Storage().FlushOne()
	require.NoError(t, err)
	put(t, f, l, name("a"), base+1000, 2)

	filetest.Fill(t, filepath.Join(dir, "filler"))
	l.apply(t, entry.EncodeDelete(entry.Delete{Mint: base, Maxt: base + 500, Selectors: [][]*labels.Matcher{equals("__name__", "a")}}))
	require.Equal(t, "1000=2", floatsOf(t, f, name("a")), "only the sample after the deleted one must remain")
	_, err = f.Storage().ResolveDeletesOne()
	require.NoError(t, err)
	require.Equal(t, "1000=2", floatsOf(t, f, name("a")))
}

// An import waits for free disk space, and then has the same result as on an empty disk.
func TestImportWaitsForRoom(t *testing.T) {
	dir := smallDisk(t)
	f := openFSM(t, Options{Dir: filepath.Join(dir, "data"), Storage: storage.Options{Manual: true}}, "")
	l := newLog(f)
	elsewhere, files := importFiles(t.TempDir()), importFiles(filepath.Join(dir, "imports"))
	f.SetImportFiles(files)
	put(t, f, l, seriesLabels(1), base+2*minute, 1)
	entry := importEntry(t, f, elsewhere, [3]int64{1, 1, 7}, [3]int64{1, 2, 7}, [3]int64{1, 3, 7})
	require.NoError(t, os.CopyFS(string(files), os.DirFS(string(elsewhere))))
	filler := filepath.Join(dir, "filler")
	exhaustInodes(t, filler)
	requireWaitsForDiskSpace(t, f, filler, func() { l.apply(t, entry) })
	require.Equal(t, "60000=7 120000=1 180000=7", floatsOf(t, f, seriesLabels(1)))
	require.Equal(t, storage.ImportStats{Added: 2, Refused: 1}, outcomeOfImport(t, f))
}

// Out-of-order samples need no disk space.
func TestLateSamplesOnFullDisk(t *testing.T) {
	dir := smallDisk(t)
	f := openFSM(t, Options{Dir: dir, Storage: storage.Options{Manual: true}}, "")
	l := newLog(f)
	l.apply(t, entry.EncodeSettings(entry.Settings{OutOfOrderWindow: time.Hour}))
	put(t, f, l, name("a"), base+1000, 1000)
	filetest.Fill(t, filepath.Join(dir, "filler"))
	var want []string
	for i := range int64(300) {
		put(t, f, l, name("a"), base+i, float64(i))
		want = append(want, fmt.Sprintf("%d=%d", i, i))
	}
	require.Equal(t, strings.Join(want, " ")+" 1000=1000", floatsOf(t, f, name("a")))
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

const minute = 60_000 // The step of tester.fill.

// persistLinked returns the directories of the blocks in a new user snapshot.
func (x *tester) persistLinked(t *testing.T) (dir string, blockDirs []string) {
	snap := x.Snapshot()
	defer snap.Release()
	dir = t.TempDir()
	require.NoError(t, snap.PersistLinked(t.Context(), dir))
	blockDirs, err := filepath.Glob(filepath.Join(dir, "*"))
	require.NoError(t, err)
	return dir, blockDirs
}

func TestUserSnapshotLinksBlocksWithHiddenSamples(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 10)
	x.fill("b", base, 10)
	x.freezeFlush()
	x.fill("emptied", base+partition, 2)
	x.freezeFlush()
	x.delete("emptied", base+partition, base+partition)
	x.delete("emptied", base+partition+1, math.MaxInt64)
	x.delete("a", base+4*minute, base+5*minute)
	x.delete("a", base+8*minute, math.MaxInt64)
	x.SetCutoff(base + 2*minute)

	dir, linked := x.persistLinked(t)
	require.Len(t, linked, 1, "a block without live samples is omitted")
	live := filepath.Join(x.opts.Dir, filepath.Base(linked[0]))
	for _, file := range []string{"index", "chunks/000001"} {
		original, err := os.Stat(filepath.Join(live, file))
		require.NoError(t, err)
		link, err := os.Stat(filepath.Join(linked[0], file))
		require.NoError(t, err)
		require.True(t, os.SameFile(original, link), file)
	}
	meta, err := blocks.ReadMeta(linked[0])
	require.NoError(t, err)
	require.EqualValues(t, 4, meta.Stats.NumTombstones)
	meta, err = blocks.ReadMeta(live)
	require.NoError(t, err)
	require.Zero(t, meta.Stats.NumTombstones, "the live block must not change")

	options := tsdb.DefaultOptions()
	options.RetentionDuration = 0
	db, err := tsdb.Open(dir, nil, nil, options, nil)
	require.NoError(t, err)
	defer db.Close()
	q, err := db.Querier(0, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	require.Equal(t, x.all(), dump(t, q))
}

// A Raft snapshot has such blocks.
func TestTrustedImportAppliesUncountedTombstones(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 10)
	x.freezeFlush()
	x.delete("a", base+4*minute, base+5*minute)
	snap := x.Snapshot()
	defer snap.Release()
	src := t.TempDir()
	saved, err := snap.Persist(t.Context(), src)
	require.NoError(t, err)
	prepared, err := x.PrepareImport(t.Context(), saved[0].Dir(src), t.TempDir(), math.MaxInt64, true)
	require.NoError(t, err)
	require.EqualValues(t, 8, prepared.Samples)
}

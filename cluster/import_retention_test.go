// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

// startWithCutoff starts a node that rejects the first ten samples of blockOf.
func startWithCutoff(t *sim, s entry.Settings) *testNode {
	n := startNode(t, cluster.Config{NodeID: "n0", BootstrapExpect: 1, Settings: func() entry.Settings { return s }})
	n.waitReady()
	require.Eventually(t, func() bool { return n.fsm.Settings().Bucket == s.Bucket }, time.Minute, 10*time.Millisecond)
	_, err := n.Requests.Propose(t.Context(), entry.EncodeCutoff(1_000_010))
	require.NoError(t, err)
	return n
}

func TestImportReportsExpiredSamples(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startWithCutoff(t, entry.Settings{})
		dir := t.TempDir()
		writeBlock(t, dir, 0, 4)
		writeBlock(t, dir, 4, 25)
		r := n.mustImport(packDir(t, dir))
		require.EqualValues(t, 15, r.Samples)
		require.EqualValues(t, 10, r.Expired)
		require.Len(t, r.Blocks, 1)
		require.EqualValues(t, 15, r.Blocks[0].Samples)
		require.Len(t, r.Warnings, 2)
		require.Contains(t, r.Warnings[1], "only partly imported: 6 of its 21 samples")
		require.Equal(t, 15, n.count())
	})
}

func TestImportWarnsOfPendingRetention(t *testing.T) {
	simulate(t, func(t *sim) {
		t.retention = func(string) (time.Duration, int64) { return time.Hour, 0 }
		n := startNode(t, cluster.Config{NodeID: "n0"})
		n.waitReady()
		require.Eventually(t, func() bool { return n.Importer.Retention().Known }, time.Minute, 10*time.Millisecond)
		r := n.mustImport(blockOf(t, 0, 5))
		require.Len(t, r.Warnings, 1)
		require.Contains(t, r.Warnings[0], "the retention is about to drop")
		require.Zero(t, r.ExpectedCutoff, "there is no size limit")
	})
}

func TestImportReportsTheSizeLimit(t *testing.T) {
	simulate(t, func(t *sim) {
		t.retention = func(string) (time.Duration, int64) { return 0, 1 }
		r := startSingleNode(t).mustImport(blockOf(t, 0, 5))
		require.Greater(t, r.ExpectedCutoff, r.Blocks[0].MinTime)
	})
}

// The record of an import must not displace a delete that the bucket has yet to apply.
func TestImportWaitsForTheBucket(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startSingleNode(t)
		n.SetBackfillUploader(func(context.Context, imports.Upload) error { return nil })
		var add, remove kv.Changes
		for i := range uint64(8193) {
			key := kv.HistoryChanges.Key(kv.HexID(i))
			key.Set(&add, fsm.EncodeImportChange(0, 1))
			key.Delete(&remove)
		}
		require.NoError(t, n.Requests.PutAsLeader(t.Context(), add))
		_, err := n.Import(t.Context(), imports.Options{}, blockOf(t, 0, 5))
		require.ErrorContains(t, err, "waiting to be applied to object storage")
		require.NotErrorIs(t, err, imports.ErrRejected, "the caller must retry")
		require.NoError(t, n.Requests.PutAsLeader(t.Context(), remove))
		n.mustImport(blockOf(t, 0, 5))
	})
}

func TestBatchOfExpiredBlocksSucceeds(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startWithCutoff(t, entry.Settings{})
		_, err := n.Import(t.Context(), imports.Options{}, blockOf(t, 0, 4))
		require.ErrorIs(t, err, imports.ErrRejected)
		r, err := n.Import(t.Context(), imports.Options{Batch: &imports.Batch{}}, blockOf(t, 0, 4))
		require.NoError(t, err)
		require.EqualValues(t, 4, r.Expired)
		require.Empty(t, n.importDirs())
	})
}

func TestImportOfOldSamplesNeedsTheBucket(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startWithCutoff(t, entry.Settings{Bucket: true})
		for _, to := range []int{5, 25} {
			_, err := n.Import(t.Context(), imports.Options{}, blockOf(t, 0, to))
			require.ErrorIs(t, err, imports.ErrRejected)
			require.ErrorIs(t, err, imports.ErrNoBucket)
		}
		require.Empty(t, n.importDirs())
		require.Empty(t, n.mustImport(blockOf(t, 10, 25)).Warnings)
	})
}

func TestImportUploadsOnlyOnceAllNodesHaveAcceptedIt(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		n, followers := leaderOf(t, nodes)
		_, err := n.Requests.Propose(t.Context(), entry.EncodeCutoff(1_000_010))
		require.NoError(t, err)
		uploads, uploadErr := 0, io.ErrClosedPipe
		n.SetBackfillUploader(func(_ context.Context, u imports.Upload) error {
			dir := u.Dir
			require.FileExists(t, filepath.Join(dir, "index"))
			uploads++
			return uploadErr
		})
		dir := t.TempDir()
		writeBlock(t, dir, 0, 4)
		writeBlock(t, dir, 4, 25)
		for _, full := range []*testNode{n, followers[0]} {
			before := free[full.ID()].Swap(minFree + 1)
			_, err = n.Import(t.Context(), imports.Options{}, packDir(t, dir))
			require.ErrorContains(t, err, cluster.ErrDiskFull.Error())
			require.ErrorContains(t, err, "node "+full.ID())
			require.Zero(t, uploads)
			free[full.ID()].Store(before)
		}

		_, err = n.Import(t.Context(), imports.Options{}, packDir(t, dir))
		require.ErrorContains(t, err, "may already be in object storage")
		for _, member := range nodes {
			require.Empty(t, member.importDirs())
		}

		uploads, uploadErr = 0, nil
		n.mustImport(packDir(t, dir))
		require.Equal(t, 2, uploads)
		require.Equal(t, 15, n.count())
	})
}

// An imported block does not depend on the original files, even if they are symlinks or are on
// another mount.
func TestImportBlocksOwnsItsFiles(t *testing.T) {
	for _, name := range []string{"same mount", "other mount"} {
		t.Run(name, func(t *testing.T) {
			written, dir := t.TempDir(), t.TempDir()
			if name == "other mount" {
				filetest.Mount(t, dir, "size=16m")
			}
			writeBlock(t, written, 0, 5)
			require.NoError(t, os.CopyFS(dir, os.DirFS(written)))
			blocks, err := filepath.Glob(filepath.Join(dir, "*"))
			require.NoError(t, err)
			require.NoError(t, os.Rename(filepath.Join(blocks[0], "index"), filepath.Join(dir, "index")))
			require.NoError(t, os.Symlink(filepath.Join(dir, "index"), filepath.Join(blocks[0], "index")))
			simulate(t, func(t *sim) {
				n := startNode(t, cluster.Config{NodeID: "n0"})
				n.waitReady()
				_, err := n.ImportBlocks(t.Context(), imports.Options{}, blocks[0])
				require.NoError(t, err)
				require.NoError(t, os.Remove(filepath.Join(dir, "index")))
				for _, file := range filetest.ListFiles(t, filepath.Join(n.cfg.Dir, "imports")) {
					info, err := os.Lstat(file)
					require.True(t, os.IsNotExist(err) || info.Mode().IsRegular(), file)
				}
				require.Equal(t, 5, n.count())
			})
		})
	}
}

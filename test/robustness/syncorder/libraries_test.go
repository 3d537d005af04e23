// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package syncorder

import (
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// The tests in this file call packages directly, because in a running node a later sync of the same
// directory would hide a missing one.

var (
	content = []byte("content")
	discard = slog.New(slog.DiscardHandler)
)

func TestModelFindsMissingSyncs(t *testing.T) {
	traced(t, func(tr *trace) {
		require.NoError(t, os.Mkdir(tr.abs("a"), 0o755))
		require.NoError(t, os.WriteFile(tr.abs("a/file"), content, 0o644))
		require.Equal(t, []string{"directory entry a", "directory entry a/file", "contents of a/file"}, tr.unsynced("a"))
		require.NoError(t, durable.Link(tr.abs("a/file"), tr.abs("b/link")))
		require.NoError(t, durable.SyncDirs(tr.root))
		require.Equal(t, []string{"contents of a/file", "contents of b/link"}, tr.unsynced("."))
		tr.requireDurable(".", durable.SyncTree(tr.abs("b")))
		require.NoError(t, os.Rename(tr.abs("a/file"), tr.abs("b/file")))
		require.NoError(t, os.Remove(tr.abs("b/link")))
		require.Equal(t, []string{"directory entry a/file", "directory entry b/file", "directory entry b/link"}, tr.unsynced("."))
	})
}

func TestPackageDurable(t *testing.T) {
	traced(t, func(tr *trace) {
		tr.requireDurable(".", durable.MkdirAll(tr.abs("a/b/c"), 0o755))
		require.NoError(t, os.Mkdir(tr.abs("existing"), 0o755))
		tr.requireDurable(".", durable.MkdirAll(tr.abs("existing")+"/", 0o755))
		tr.requireDurable(".", durable.ReplaceFile(tr.abs("a/file"), content))
		tr.requireDurable(".", durable.ReplaceSecret(tr.abs("a/file"), content))
		tr.requireDurable(".", durable.CreateSecret(tr.abs("a/key"), content))
		require.ErrorIs(t, durable.CreateSecret(tr.abs("a/key"), nil), os.ErrExist)
		tr.requireDurable(".", durable.Rename(tr.abs("a/file"), tr.abs("a/b/file")))
		tr.requireDurable(".", durable.Remove(tr.abs("a/key")))
		tr.requireDurable(".", durable.RemoveAll(tr.abs("a/b")))
		require.Empty(t, tr.disk.list("a"))
		tr.requireChecked(rulePublish, ruleRemove)
	})
}

func TestPushedConfiguration(t *testing.T) {
	traced(t, func(tr *trace) {
		dir := config.DirIn(tr.root)
		files := config.Bundle{config.MainFile: []byte("rule_files: [rules/a.yml]"), "rules/a.yml": content}
		for version := range uint64(2) {
			tr.requireDurable(".", dir.Switch(version+1, files, func() error { return nil }))
		}
	})
}

func TestLogStores(t *testing.T) {
	for _, kind := range []string{raftlog.WAL, raftlog.BoltDB} {
		t.Run(kind, func(t *testing.T) {
			traced(t, func(tr *trace) {
				s := openStores(tr, "n1/raft", kind)
				tr.requireDurable("n1", s.SetTerm(2))
				require.NoError(t, s.Stable.SetUint64([]byte("LastVoteTerm"), 2))
				tr.requireDurable("n1", s.Stable.Set([]byte("LastVoteCand"), content))
				for i := range uint64(20) {
					tr.requireDurable("n1", s.Log.StoreLog(&raft.Log{Index: i + 1, Term: 2, Data: content}))
				}

				// An unsynced copy stands for the writes of a process that was killed before its syncs.
				require.NoError(t, os.CopyFS(tr.abs("n2"), os.DirFS(tr.abs("n1"))))
				require.NoError(t, durable.SyncDir(tr.root))
				s = openStores(tr, "n2/raft", kind)
				tr.requireDurable("n2/raft/log-end", s.Log.DeleteRange(10, 20))
				tr.requireDurable("n2", s.Log.StoreLog(&raft.Log{Index: 10, Term: 3, Data: content}))
				tr.requireChecked(ruleAppend)
			})
		})
	}
}

func openStores(tr *trace, dir, kind string) *raftlog.Stores {
	zero := func() uint64 { return 0 }
	s, err := raftlog.Open(raftlog.Options{
		Dir: tr.abs(dir), Kind: kind, SegmentBytes: 1 << 20, KeepFrom: zero, Snapshot: zero, Applied: zero,
		Logger: discard, Metrics: raftlog.NewMetrics(nil), OnFatal: func(err error) { tr.t.Error(err) },
	})
	tr.requireDurable(dir, err)
	tr.t.Cleanup(func() { require.NoError(tr.t, s.Close()) })
	return s
}

// A marker that returns after a power failure would stop a node from voting, or delete its snapshots.
func TestMarkers(t *testing.T) {
	traced(t, func(tr *trace) {
		state, err := rejoin.Open(tr.root, true, discard)
		tr.requireDurable(".", err)
		tr.requireDurable(".", state.End())

		_, err = snapshotstore.Open(tr.root, discard)
		tr.requireDurable(".", err)
		tr.requireDurable(".", snapshotstore.VerifyBlocks(tr.root, nil))
		tr.requireDurable(".", snapshotstore.DropAfter(tr.root, 1))
		store, err := snapshotstore.Open(tr.root, discard)
		tr.requireDurable(".", err)
		tr.requireDurable(".", store.LogReplaced())
		tr.requireDurable(".", snapshotstore.DropAfter(tr.root, 1))
		tr.requireDurable(".", snapshotstore.KeepAll(tr.root))

		tr.requireDurable(".", durable.MkdirAll(tr.abs("raft/wal"), 0o755))
		tr.requireDurable(".", durable.ReplaceFile(tr.abs("rebuild-requested"), []byte(time.Now().Format(time.RFC3339))))
		_, err = snapshotstore.Open(tr.root, discard)
		tr.requireDurable(".", err)
		require.NoDirExists(t, tr.abs("raft/wal"))
	})
}

func TestFilesystemBucket(t *testing.T) {
	traced(t, func(tr *trace) {
		b, err := bucket.OpenPath(tr.abs("new/bucket"))
		require.NoError(t, err)
		tr.requireDurable(".", b.Upload(t.Context(), "a/b/c", strings.NewReader("first")))
		tr.requireDurable(".", b.Upload(t.Context(), "a/b/c", strings.NewReader("second")))
		tr.requireDurable(".", b.Upload(t.Context(), "a/b/d", strings.NewReader("only"), objstore.WithIfNotExists()))
		tr.requireDurable(".", b.Delete(t.Context(), "a/b/c"))
		tr.requireDurable(".", b.Delete(t.Context(), "a/b/d"))
		tr.requireChecked(rulePublish)
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
)

func TestHelps(t *testing.T) {
	s := Shortage{MissingBytes: 40, TotalBytes: 100}
	require.True(t, s.Helps(39, 66))
	require.True(t, s.Helps(-10, 115))
	require.False(t, s.Helps(39, 65), "the disk leaves no margin")
	require.False(t, s.Helps(40, 100), "the missing blocks fit")
}

func TestSafe(t *testing.T) {
	s, current := Shortage{Index: 10}, peers.Report{AppliedIndex: 10}
	voters := []peers.Status{{ID: "self"}, {ID: "a", Report: current}, {ID: "b", Report: current}}
	require.True(t, s.Safe("self", voters))
	require.False(t, s.Safe("self", voters[:2]), "no quorum without this node")
	require.False(t, s.Safe("self", nil), "no leader")
	for name, change := range map[string]func(*peers.Status){
		"behind":     func(v *peers.Status) { v.AppliedIndex-- },
		"down":       func(v *peers.Status) { v.Role = peers.RoleUnreachable },
		"corrupt":    func(v *peers.Status) { v.Damaged = "checksum" },
		"recovering": func(v *peers.Status) { v.Recovering = "empty" },
		"stopped":    func(v *peers.Status) { v.Err = "failed" },
	} {
		changed := slices.Clone(voters)
		change(&changed[2])
		require.False(t, s.Safe("self", changed), name)
	}
}

// writeRebuildFiles creates files of one byte.
func writeRebuildFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(t, os.WriteFile(path, []byte{0}, 0o600))
	}
}

func TestFreeableBytes(t *testing.T) {
	dir := t.TempDir()
	writeRebuildFiles(t, dir, "live/a", "imports/b", "snapshots/c")
	require.NoError(t, os.Link(dir+"/live/a", dir+"/imports/a"))
	require.NoError(t, os.Link(dir+"/snapshots/c", dir+"/live/c"))
	require.EqualValues(t, 2, FreeableBytes(dir))
}

func TestRun(t *testing.T) {
	logger := slog.New(slog.DiscardHandler)
	state := []string{"live/a", "imports/a", "snapshots-raft/a", "raft/wal/a", "raft/log.db"}
	all := slices.Concat(state, []string{"raft/stable.db", "snapshots/a", "island/a"})
	nothing := func(string) error { return nil }
	for name, c := range map[string]struct {
		afterRequest func(dir string) error
		downtime     time.Duration
		deletes      bool
	}{
		"requested":   {nothing, time.Minute, true},
		"expired":     {nothing, time.Hour, false},
		"canceled":    {CancelRebuild, 0, false},
		"rolled back": {func(dir string) error { return os.Rename(dir+"/"+requestedName, dir+"/"+startedName) }, 0, false},
		"interrupted": {func(dir string) error { return acceptRequest(dir, logger) }, time.Hour, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			writeRebuildFiles(t, dir, all...)
			require.NoError(t, RequestRebuild(dir, RebuildGrounds{}))
			require.NoError(t, c.afterRequest(dir))
			time.Sleep(c.downtime)
			require.NoError(t, rebuild(dir, logger))
			for _, file := range all {
				_, err := os.Stat(filepath.Join(dir, file))
				require.Equal(t, c.deletes && slices.Contains(state, file), err != nil, "%s: %s", name, file)
			}
			recovering, err := rejoin.Open(filepath.Join(dir, "raft"), false, logger)
			require.NoError(t, err)
			require.Equal(t, c.deletes, recovering.Active(), name)

			writeRebuildFiles(t, dir, state...)
			require.NoError(t, rebuild(dir, logger))
			require.FileExists(t, filepath.Join(dir, state[0]), "%s: a request counts once", name)
		})
	}
}

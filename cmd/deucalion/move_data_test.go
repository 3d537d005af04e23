// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/fileutil"
)

func TestMoveData(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"old/wal", "new", "used/raft"} {
		require.NoError(t, os.MkdirAll(dir, 0o755))
	}
	move := func(from, to string) error { return moveData(from, to, os.Getuid(), os.Getgid()) }
	require.ErrorContains(t, move(".", "new"), "no data directory")
	require.ErrorContains(t, move("old", "used"), "is not empty")
	lock, err := fileutil.LockDir("old")
	require.NoError(t, err)
	require.ErrorContains(t, move("old", "new"), "stop the server first")
	require.NoError(t, lock.Release())

	require.NoError(t, move("old", "new"))
	require.DirExists(t, "new/wal")
	require.NoError(t, move("new", "old"))
	require.DirExists(t, "old/wal")
	require.NoDirExists(t, "new")
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/fileutil"
)

// holdOpen starts a process that has a file open, and returns its ID.
func holdOpen(t *testing.T, name string, flag int) int {
	f, err := os.OpenFile(name, flag|os.O_CREATE, 0o644)
	require.NoError(t, err)
	defer f.Close()
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	cmd.ExtraFiles = []*os.File{f}
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return cmd.Process.Pid
}

func TestPrometheusWithoutLockFileKeepsItsDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"running/wal", "stopped/wal"} {
		require.NoError(t, os.MkdirAll(dir, 0o755))
	}
	prometheus := holdOpen(t, "running/wal/00000000", os.O_WRONLY)
	holdOpen(t, "stopped/wal/00000000", os.O_RDONLY) // A backup program.

	want := fmt.Sprintf("(process ID %d) is writing to running/wal", prometheus)
	require.ErrorContains(t, moveData("running", "new", os.Getuid(), os.Getgid()), want)
	require.NoFileExists(t, "running/"+fileutil.LockFile)
	_, err := fileutil.LockDir("running") // As a node does before it migrates the directory.
	require.ErrorContains(t, err, want)

	require.NoError(t, moveData("stopped", "new", os.Getuid(), os.Getgid()))
}

func TestMoveDataChecksDestinationFirst(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.MkdirAll("old/wal", 0o755))
	require.NoError(t, os.Symlink("unmounted/data", "link"))
	require.ErrorContains(t, moveData("old", "link", os.Getuid(), os.Getgid()), "is a symbolic link")
	require.ErrorContains(t, moveData("old", "old/wal", os.Getuid(), os.Getgid()), "inside the data directory")
	require.DirExists(t, "old/wal")
}

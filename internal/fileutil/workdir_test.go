// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fileutil

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSweepRemovesOnlyTheFilesOfDeadRuns(t *testing.T) {
	parent := t.TempDir()
	live, err := NewWorkDir(parent)
	require.NoError(t, err)
	dead, err := NewWorkDir(parent)
	require.NoError(t, err)
	require.NoError(t, dead.lock.Release())
	old := time.Now().Add(-maxAge - time.Hour)
	for _, name := range []string{"deucalion-restore-1", "deucalion-restore-2", "deucalion-backup-files"} {
		require.NoError(t, os.Mkdir(filepath.Join(parent, name), 0o777))
	}
	for _, name := range []string{"deucalion-restore-1", "deucalion-backup-files", filepath.Base(filepath.Dir(live.Path))} {
		require.NoError(t, os.Chtimes(filepath.Join(parent, name), old, old))
	}

	require.NoError(t, SweepWorkDirs(parent))
	require.DirExists(t, live.Path)
	require.NoError(t, live.Remove())
	left, err := filepath.Glob(filepath.Join(parent, "*"))
	require.NoError(t, err)
	require.Equal(t, []string{filepath.Join(parent, "deucalion-backup-files"), filepath.Join(parent, "deucalion-restore-2")}, left)
}

func TestSweepLeavesADirectoryThatIsNotLockedYet(t *testing.T) {
	parent := t.TempDir()
	root, err := os.MkdirTemp(parent, prefix)
	require.NoError(t, err)
	require.NoError(t, SweepWorkDirs(parent))
	require.DirExists(t, root)

	old := time.Now().Add(-maxAge - time.Hour)
	require.NoError(t, os.Chtimes(root, old, old))
	require.NoError(t, SweepWorkDirs(parent))
	require.NoDirExists(t, root)
}

func TestJournalSurvivesATornWrite(t *testing.T) {
	parent := t.TempDir()
	open := func() *Journal[int] { return OpenJournal[int](parent, "task", slog.New(slog.DiscardHandler)) }
	j := open()
	j.Add(map[string]int{"a": 1})
	_, err := j.file.WriteString("\n{\"b\":2")
	require.NoError(t, err)
	j.Close(false)
	j = open()
	j.Add(map[string]int{"c": 3})
	j.Close(false)

	j = open()
	require.Equal(t, map[string]int{"a": 1, "c": 3}, j.entries)
	j.Close(true)
	require.NoFileExists(t, j.file.Name())
}

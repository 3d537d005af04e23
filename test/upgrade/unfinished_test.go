// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// unfinishedRelease is a location with one backup of three blocks, and a killed one.
const unfinishedRelease = "testdata/v0.7-checkpoints/unfinished"

// TestRecordedUnfinishedBackup restores the complete backup, and takes another beside the killed
// one.
func TestRecordedUnfinishedBackup(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	unpack(t, unfinishedRelease, dir)
	require.Contains(t, runCommand(t, "backup", "verify", "--from="+dir), "is good: 3 blocks")

	n := prepareNodeWithFlags(t, []string{longRetention})
	start(t, n)
	restore := []string{"restore", "--from=" + dir, "--url=" + n.Addr, "--external-label=cluster=eu1"}
	require.Contains(t, runCommand(t, restore...), "samples=1224")
	require.Empty(t, client.Diff(recorded(t, unfinishedRelease).Data, readAll(t, n), 10))
	require.Contains(t, runCommand(t, restore...), "blocks compared and not imported: 3;", "the recorded digests must still match")

	require.NotContains(t, runCommand(t, "backup", "--to="+dir, "--url="+n.Addr, "--keep=1"), "unreadable")
	kept, err := filepath.Glob(filepath.Join(dir, "backup", "*.unfinished"))
	require.NoError(t, err)
	require.Len(t, kept, 1)
}

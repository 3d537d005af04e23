// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

const (
	// requirementsRelease is a node whose state requires roles, and whose log has a sample that only
	// the window after an outage has accepted.
	requirementsRelease = "testdata/v0.9-gaps/requirements"
	// incompleteRelease is a location with a backup that records a delete, and the gap of a failed
	// migration.
	incompleteRelease = "testdata/v0.9-gaps/incomplete"
)

// rolesFlag returns the flag for roles that allow everything.
func rolesFlag(t *testing.T) string {
	t.Helper()
	roles := filepath.Join(t.TempDir(), "roles.yml")
	require.NoError(t, os.WriteFile(roles, []byte("anonymous: [admin]\n"), 0o600))
	return "--web.roles.file=" + roles
}

func TestRecordedRequirements(t *testing.T) {
	t.Parallel()
	n := prepareNodeWithFlags(t, []string{longRetention})
	unpack(t, requirementsRelease, n.Dir)
	require.NoError(t, n.Start())
	awaitLack(t, n, "roles")
	require.NoError(t, n.Stop())

	n.AddFlags(rolesFlag(t))
	start(t, n)
	require.Empty(t, client.Diff(recorded(t, requirementsRelease).Data, readAll(t, n), 10))
}

func TestRecordedIncompleteBackup(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	unpack(t, incompleteRelease, dir)
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), "backup", "verify", "--from="+dir).CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(out), "migrate")

	n := prepareNodeWithFlags(t, []string{longRetention})
	start(t, n)
	runCommand(t, "restore", "--accept-gaps", "--from="+dir, "--url="+n.Addr)
	require.Empty(t, client.Diff(recorded(t, incompleteRelease).Data, readAll(t, n), 10))
}

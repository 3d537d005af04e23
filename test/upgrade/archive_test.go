// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/upgrade"
)

// pack writes a fixture: an archive of dir, and the expected results as JSON.
func pack(t *testing.T, release, dir string, results any) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-c",
		`tar --create --sparse --hole-detection=raw --sort=name --owner=0 --group=0 --numeric-owner -C "$0" . | gzip -9 -n`, dir)
	out, err := os.Create(release + ".tar.gz")
	require.NoError(t, err)
	defer out.Close()
	cmd.Stdout = out
	require.NoError(t, cmd.Run())
	b, err := json.Marshal(results)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(release+".json", b, 0o666))
}

func unpack(t *testing.T, release, dir string) {
	t.Helper()
	require.NoError(t, upgrade.Unpack(release, dir))
}

func releases(t *testing.T) []string {
	t.Helper()
	out, err := upgrade.Releases("testdata")
	require.NoError(t, err)
	require.NotEmpty(t, out)
	return out
}

func recorded(t *testing.T, release string) upgrade.Results {
	t.Helper()
	a, err := upgrade.Recorded(release)
	require.NoError(t, err)
	require.NotEmpty(t, a.Data)
	return a
}

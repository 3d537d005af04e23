// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// Stored series lack the external labels, so such a matcher deletes nothing, or the wrong series.
func TestDeleteSeriesRefusesExternalLabel(t *testing.T) {
	config := filepath.Join(t.TempDir(), "prometheus.yml")
	require.NoError(t, os.WriteFile(config, []byte("global: {external_labels: {cluster: eu1}}"), 0o666))
	base := launch(t, t.TempDir(), "--web.enable-admin-api", "--config.file="+config).ready(t)
	write(t, base, "a", 1)
	write(t, base, "b", 1)
	execute := func(want int, args ...string) string {
		t.Helper()
		stdout, stderr, code := runCLI(t, append([]string{"delete-series", "--url=" + base, "--yes"}, args...)...)
		require.Equal(t, want, code, stderr)
		return stdout + stderr
	}
	for _, match := range []string{`--match=a{cluster="eu1"}`, `--match=a{cluster!="eu1"}`} {
		require.Regexp(t, "use cluster.*nothing was deleted", execute(cli.ExitFailed, match))
		execute(cli.ExitOK, match, "--dry-run")
	}
	require.Contains(t, execute(cli.ExitOK, `--match=a{cluster="us1"}`), "Nothing was deleted")
	require.Contains(t, execute(cli.ExitOK, `--match=a{cluster!="eu1"}`, "--allow-all"), "Deleted 1 sample")
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestMakeConfig records a node with a pushed configuration, and its backup. Only
// test/tools/scripts/fixture.sh runs it.
func TestMakeConfig(t *testing.T) {
	n, dir, all := prepareNodeWithFlags(t, []string{followPushes}), t.TempDir(), t.TempDir()
	start(t, n)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "token"), []byte("secret"), 0o600))
	for _, job := range []string{"first", "second"} {
		text := "scrape_configs: [{job_name: " + job + ", bearer_token_file: token}]\n"
		require.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(text), 0o600))
		runCommand(t, "config", "push", "--url="+n.Addr, dir)
		if job == "first" { // One version is in the snapshot, and the other in the log.
			require.NoError(t, n.Stop())
			start(t, n)
		}
	}
	runCommand(t, "backup", "--url="+n.Addr, "--to="+filepath.Join(all, "backups"))
	history := runCommand(t, "config", "history", "--url="+n.Addr, "--output=json")
	require.NoError(t, n.Kill())
	require.NoError(t, os.RemoveAll(filepath.Join(n.Dir, "live")))
	require.NoError(t, os.Rename(n.Dir, filepath.Join(all, n.Name)))
	pack(t, filepath.Join(outputDir(t), "config"), all, json.RawMessage(history))
}

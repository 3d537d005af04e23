// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/config"
)

// requireNoSecret checks the JSON of a backup's manifest, or of the call that supplies it.
func requireNoSecret(t *testing.T, text string) {
	t.Helper()
	var found struct {
		Config *config.Stored
		Data   struct{ Config *config.Stored }
	}
	require.NoError(t, json.Unmarshal([]byte(text), &found))
	if found.Config == nil {
		found.Config = found.Data.Config
	}
	files, err := found.Config.Files()
	require.NoError(t, err)
	require.Contains(t, files, config.MainFile)
	for name, content := range files {
		require.NotContains(t, string(content), "hunter2", name)
	}
}

func TestRestoreNamesTheMissingSecrets(t *testing.T) {
	t.Parallel()
	config, backups := t.TempDir(), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(config, "token"), []byte("hunter2"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(config, "prometheus.yml"), []byte(`
storage: {tsdb: {retention: {time: 1y}}}
scrape_configs:
- {job_name: shop, bearer_token_file: token}
- {job_name: bank, basic_auth: {username: u, password: hunter2}}
`), 0o600))
	start := func() string {
		return launch(t, t.TempDir(), "--web.enable-admin-api", "--config.source=cluster").ready(t)
	}
	succeed := func(base string, args ...string) string {
		t.Helper()
		stdout, stderr, code := runCLI(t, append(args, "--url="+base)...)
		require.Zero(t, code, stderr)
		return stdout
	}
	page := func(url string) string {
		_, text, err := get(url)
		require.NoError(t, err)
		return text
	}
	source, target := start(), start()
	succeed(source, "config", "push", config)
	require.Equal(t, http.StatusNoContent, writeAt(t, source, "old", time.Now().Add(-30*24*time.Hour), 1))
	write(t, source, "recent", 2)
	succeed(source, "backup", "--to="+backups)
	manifests, err := filepath.Glob(filepath.Join(backups, "backup", "*.json"))
	require.NoError(t, err)
	manifest, err := os.ReadFile(manifests[0])
	require.NoError(t, err)
	requireNoSecret(t, string(manifest))
	requireNoSecret(t, page(source+"/api/v1/admin/tsdb/partitions?config=true"))

	require.Contains(t, succeed(source, "restore", "--from="+backups), "unchanged, because the target cluster has it as version 1")
	require.Contains(t, page(source+"/api/v1/status/config"), "shop")

	_, stderr, code := runCLI(t, "restore", "--from="+backups, "--url="+target, "--skip-config")
	require.NotZero(t, code, "the first push could drop the old sample")
	require.Contains(t, stderr, "no samples were restored")

	var saved string
	for range 2 {
		stdout, stderr, code := runCLI(t, "restore", "--from="+backups, "--url="+target, "--temp-dir="+t.TempDir())
		require.NotZero(t, code)
		require.Contains(t, stdout, "serves every sample of the source.")
		require.NotContains(t, stdout, "Restore complete", "the command has failed")
		require.Contains(t, stderr, "the file token")
		require.Contains(t, stderr, "scrape_configs[1].basic_auth.password in prometheus.yml")
		require.Contains(t, page(target+"/api/v1/label/__name__/values"), `["old","recent"]`)
		saved = regexp.MustCompile(`files in (\S+)`).FindStringSubmatch(stderr)[1]
	}

	// The operator has lost the directory, but knows the secrets.
	main := filepath.Join(saved, "prometheus.yml")
	text, err := os.ReadFile(main)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(main, []byte(strings.Replace(string(text), "SECRET_REMOVED_FROM_BACKUP", "hunter2", 1)), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(saved, "token"), []byte("hunter2"), 0o600))
	succeed(target, "config", "push", "--force", saved)
	require.Contains(t, succeed(target, "restore", "--from="+backups), "serves every sample of the source.")
	require.Contains(t, page(target+"/api/v1/status/config"), "bank")
}

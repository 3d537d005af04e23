// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// The access flags take effect and are reported, and /-/reload applies the roles file even if the
// configuration file is invalid.
func TestAccessFlags(t *testing.T) {
	dir := t.TempDir()
	put := func(name, text string) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	base := launchWithDefaults(t, t.TempDir(), "--web.enable-lifecycle",
		"--config.file="+put("prometheus.yml", "{}"), "--web.roles.file="+put("roles.yml", "anonymous: [admin]")).ready(t)
	post := func(path string) int {
		resp, err := http.Post(base+path, "", nil)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		return resp.StatusCode
	}
	shows := func(path, want string) {
		_, text, err := get(base + path)
		require.NoError(t, err)
		require.Contains(t, text, want)
	}
	require.Equal(t, http.StatusNotFound, post("/api/v1/write"))
	shows("/api/v1/status/flags", `"web.enable-remote-write-receiver":"false"`)
	shows("/api/v1/cluster", `"roles_hash":"`)
	shows("/api/v1/cluster", `"local_flags":{"cluster.island-after":"15s",`)

	put("roles.yml", "anonymous: [root]")
	require.Equal(t, http.StatusInternalServerError, post("/-/reload"))
	shows("/metrics", "deucalion_web_roles_last_reload_successful 0")

	put("roles.yml", "anonymous: [read]")
	put("prometheus.yml", "nonsense")
	post("/-/reload") // It is denied if the node has already noticed the change.
	require.Equal(t, http.StatusForbidden, post("/-/reload"))
	shows("/metrics", "deucalion_web_roles_last_reload_successful 1")
}

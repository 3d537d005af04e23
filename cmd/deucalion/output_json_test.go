// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBackupJSONOutput(t *testing.T) {
	dir := t.TempDir()
	stdout, _, code := runCLI(t, "backup", "list", "-o", "json", "--from="+dir)
	require.Zero(t, code)
	require.Equal(t, "[]\n", stdout)

	node := launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	write(t, node, "kept", 42)
	made, stderr, code := runCLI(t, "backup", "--to="+dir, "--url="+node)
	require.Zero(t, code, stderr)
	for _, name := range []string{"list", "verify"} {
		stdout, stderr, code := runCLI(t, "backup", name, "-o", "json", "--from="+dir)
		require.Zero(t, code, stderr)
		var rows []map[string]any
		require.NoError(t, json.Unmarshal([]byte(stdout), &rows))
		require.Len(t, rows, 1)
		require.Contains(t, made, rows[0]["name"])
		require.Subset(t, rows[0], map[string]any{"external_labels": map[string]any{}, "blocks": 1.0, "error": ""})
		for _, field := range []string{"cluster_id", "time", "from", "to", "bytes"} {
			require.NotEmpty(t, rows[0][field], field)
		}
	}
}

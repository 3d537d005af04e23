// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestMakeFollowsTheNodeRange checks that the Makefile builds the web UI with exactly the versions of
// Node.js that its package allows.
func TestMakeFollowsTheNodeRange(t *testing.T) {
	var manifest struct{ Engines struct{ Node string } }
	require.NoError(t, json.Unmarshal([]byte(read(t, "ui/package.json")), &manifest))
	assert.Equal(t, ">=26", manifest.Engines.Node, "change the range in the Makefile, the guides and this test")

	bin := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(bin, "node"), []byte("#!/bin/sh\necho \"$VERSION_OF_NODE\"\n"), 0o755))
	for version, supported := range map[string]bool{
		"": false, "v8.17.0": false, "v24.11.0": false, "v25.9.0": false, "v26.0.0": true, "v27.1.0": true,
	} {
		check := exec.CommandContext(t.Context(), "make", "-C", "../../..", "check-node")
		check.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "VERSION_OF_NODE=" + version}
		out, err := check.CombinedOutput()
		assert.Equal(t, supported, err == nil, "%s: %s", version, out)
	}
}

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

// TestNodeRangeIsThatOfTheBundler checks that the Makefile builds the web UI with exactly the
// versions of Node.js for which npm installs the bundler's binary.
func TestNodeRangeIsThatOfTheBundler(t *testing.T) {
	const want = "^20.19.0 || >=22.12.0"
	type manifest struct{ Engines struct{ Node string } }
	var (
		own  manifest
		lock struct{ Packages map[string]manifest }
	)
	require.NoError(t, json.Unmarshal([]byte(read(t, "ui/package.json")), &own))
	require.NoError(t, json.Unmarshal([]byte(read(t, "ui/package-lock.json")), &lock))
	assert.Equal(t, want, own.Engines.Node)
	assert.Equal(t, want, lock.Packages["node_modules/rolldown"].Engines.Node,
		"change the range in ui/package.json, the Makefile, the guides and this test")

	bin := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(bin, "node"), []byte("#!/bin/sh\necho \"$VERSION_OF_NODE\"\n"), 0o755))
	for version, supported := range map[string]bool{
		"": false, "v18.20.4": false, "v20.9.0": false, "v20.18.3": false, "v21.7.3": false, "v22.2.0": false, "v22.11.0": false,
		"v20.19.0": true, "v22.12.0": true, "v23.0.0": true, "v24.1.0": true,
	} {
		check := exec.CommandContext(t.Context(), "make", "-C", "../../..", "check-node")
		check.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "VERSION_OF_NODE=" + version}
		out, err := check.CombinedOutput()
		assert.Equal(t, supported, err == nil, "%s: %s", version, out)
	}
}

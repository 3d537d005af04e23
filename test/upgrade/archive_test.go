// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

func unpack(t *testing.T, release, dir string) {
	t.Helper()
	require.NoError(t, upgrade.Unpack(release, dir))
}

// unpackCluster fills the data directory of each node from an archive that has one per node.
func unpackCluster(t *testing.T, release string, c *local.Cluster) {
	t.Helper()
	all := t.TempDir()
	unpack(t, release, all)
	for _, n := range c.Nodes {
		require.NoError(t, os.Remove(n.Dir))
		require.NoError(t, os.Rename(filepath.Join(all, n.Name), n.Dir))
	}
}

// readJSON decodes the file that is stored with an archive.
func readJSON(t *testing.T, release string, into any) {
	t.Helper()
	text, err := os.ReadFile(release + ".json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, into))
}

func releases(t *testing.T) []string {
	t.Helper()
	out, err := upgrade.Releases("testdata")
	require.NoError(t, err)
	require.NotEmpty(t, out)
	return out
}

// forEachRecording runs test in parallel on the recording of that name from each version.
func forEachRecording(t *testing.T, name string, test func(t *testing.T, release string)) {
	t.Parallel()
	archives, err := filepath.Glob("testdata/*/" + name + ".tar.gz")
	require.NoError(t, err)
	require.NotEmpty(t, archives)
	for _, archive := range archives {
		t.Run(filepath.Base(filepath.Dir(archive)), func(t *testing.T) {
			t.Parallel()
			test(t, strings.TrimSuffix(archive, ".tar.gz"))
		})
	}
}

func recorded(t *testing.T, release string) upgrade.Results {
	t.Helper()
	a, err := upgrade.Recorded(release)
	require.NoError(t, err)
	require.NotEmpty(t, a.Data)
	return a
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestBucket restores from the buckets that releases wrote: first from the backup, and then from
// only the blocks that were uploaded before the backup.
func TestBucket(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob("testdata/*/bucket.tar.gz")
	require.NoError(t, err)
	require.NotEmpty(t, archives)
	for _, archive := range archives {
		t.Run(filepath.Base(filepath.Dir(archive)), func(t *testing.T) {
			testBucket(t, strings.TrimSuffix(archive, ".tar.gz"))
		})
	}
}

func testBucket(t *testing.T, release string) {
	want := recorded(t, release).Data
	dir := t.TempDir()
	unpack(t, release, dir)
	s := startWithLongRetention(t)
	runCommand(t, "restore", "--from="+dir, "--url=http://"+s.Addr)
	require.Empty(t, client.Diff(want, readAll(t, s), 10))

	require.NoError(t, os.RemoveAll(filepath.Join(dir, "backup")))
	s = startWithLongRetention(t)
	runCommand(t, "restore", "--from="+dir, "--url=http://"+s.Addr)
	got := readAll(t, s)
	require.NotEmpty(t, got)
	for key, samples := range got { // The newest time range had not been uploaded.
		require.Equal(t, want[key][:len(samples)], samples, key)
		require.Greater(t, len(samples), len(want[key])/2)
	}
}

// startWithLongRetention starts a node whose retention is long enough to keep the fixture's
// samples.
func startWithLongRetention(t *testing.T) *local.Server {
	t.Helper()
	s := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{
		"--config.file=" + externalLabelsConfig(t), "--storage.tsdb.retention.time=100y",
	}}).Nodes[0]
	start(t, s)
	return s
}

// externalLabelsConfig writes a configuration file with the external labels of the cluster that
// owns the recorded buckets, and returns its path.
func externalLabelsConfig(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, []byte("global: {external_labels: {cluster: eu1}}\n"), 0o600))
	return file
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestBucket restores the backup in the bucket of each release. It then restores only the blocks
// that were uploaded before the backup, and lets a new cluster query them in place.
func TestBucket(t *testing.T) { forEachRecording(t, "bucket", testBucket) }

func testBucket(t *testing.T, release string) {
	all := recorded(t, release).Data
	s := newSite(t)
	unpack(t, release, s.bucket)
	requireRestored := func(want client.Data) {
		t.Helper()
		n := startWithLongRetention(t)
		runCommand(t, "restore", "--from="+s.bucket, "--url=http://"+n.Addr)
		require.Empty(t, client.Diff(want, readAll(t, n), 10))
		require.NoError(t, n.Kill())
	}
	requireRestored(all)

	// The recorder has written ten hours, of which the last two were too recent for an upload.
	uploaded := between(all, 0, 8*hour)
	require.NoError(t, os.RemoveAll(filepath.Join(s.bucket, "backup")))
	requireRestored(uploaded)

	s.restart("", s.bucketFlag())
	buckettest.AwaitSamples(t, "the uploaded samples", uploaded, s.node.Client().ReadAll)
}

// startWithLongRetention starts a node whose retention is long enough to keep the fixture's
// samples.
func startWithLongRetention(t *testing.T) *local.Server {
	t.Helper()
	s := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{
		"--config.file=" + externalLabelsConfig(t), longRetention,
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

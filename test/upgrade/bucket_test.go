// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// TestBucket restores from the buckets that releases wrote: first from the backup, and then from
// only the blocks that were uploaded before the backup.
func TestBucket(t *testing.T) {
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

// TestMakeBucket records a bucket with uploaded blocks and a backup.
func TestMakeBucket(t *testing.T) {
	out := os.Getenv(fixtureEnv)
	if out == "" {
		t.Skip("only for test/tools/scripts/fixture.sh")
	}
	bucket := t.TempDir()
	config := filepath.Join(t.TempDir(), "bucket.yml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, "type: FILESYSTEM\nconfig: {directory: %q}\n", bucket), 0o600))
	s := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{
		"--config.file=" + externalLabelsConfig(t), "--objstore.config-file=" + config,
	}}).Nodes[0]
	start(t, s)
	awaitLevel(t, s)
	for from := int64(0); from < 600; from += 60 {
		send(t, s, &prompb.WriteRequest{Timeseries: testSeries(from, from+60)})
	}
	c := s.Client()
	defer c.Close()
	harness.Await(t, deadline, "the block uploads", func(ctx context.Context) error {
		m, err := c.Metrics(ctx)
		if err == nil && m.Sum("deucalion_ship_until_timestamp_seconds") < float64(base/1000+8*3600) {
			err = errNotYet
		}
		return err
	})
	runCommand(t, "backup", "--to="+bucket, "--url=http://"+s.Addr)
	pack(t, filepath.Join(out, "bucket"), bucket, upgrade.Results{Data: readAll(t, s)})
}

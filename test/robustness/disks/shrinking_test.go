// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package disks_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestShrinkingVolume checks a size limit in percent on a volume whose size varies, as on ZFS.
func TestShrinkingVolume(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root to mount file systems")
	}
	t.Parallel()
	s := &site{t: t, dir: t.TempDir(), retention: "percentage: 25"}
	dir := filepath.Join(s.dir, "n1")
	require.NoError(t, os.Mkdir(dir, 0o700))
	v := mount(t, dir)
	c := harness.Prepare(t, local.ClusterOptions{Dir: s.dir, Nodes: 1, Flags: []string{"--config.file=" + s.writeConfig()}})
	n := c.Nodes[0]
	requireLimitOf := func(volumeBytes int64, why string) {
		t.Helper()
		require.EqualValues(t, volumeBytes/4, harness.Metrics(t, n).Sum("deucalion_cluster_retention_limit_bytes"), why)
	}
	restart := func(meanwhile func()) {
		require.NoError(t, n.Stop())
		meanwhile()
		require.NoError(t, n.Start())
		harness.WaitReady(t, n)
	}
	harness.Start(t, c)
	const smaller, smallest = 800 * mib, 700 * mib
	v.resize(t, smaller)
	requireLimitOf(largeVolume, "while the node runs")
	restart(func() {})
	requireLimitOf(largeVolume, "after a restart")

	restart(func() { require.NoError(t, os.Remove(filepath.Join(dir, "volume-size"))) })
	requireLimitOf(smaller, "the operator has confirmed the size")
	v.resize(t, largeVolume)
	requireLimitOf(largeVolume, "the volume has grown")

	// The new volume has the same path, and its root has the same inode.
	restart(func() {
		files := t.TempDir()
		require.NoError(t, os.CopyFS(files, os.DirFS(dir)))
		mount(t, dir).resize(t, smallest)
		require.NoError(t, os.CopyFS(dir, os.DirFS(files)))
	})
	requireLimitOf(smallest, "after a move to a smaller volume")
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func TestMain(m *testing.M) { harness.Main(m) }

// withOutOfOrderWindow writes a configuration file with a two-hour out-of-order window, and returns
// the flag that loads it.
func withOutOfOrderWindow(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "deucalion.yml")
	yaml := "storage:\n  tsdb:\n    out_of_order_time_window: 2h\n"
	require.NoError(t, os.WriteFile(path, []byte(yaml), 0o644))
	return "--config.file=" + path
}

// requireData checks that every node returns exactly want at the given consistency level. Tests use
// local reads after admin calls, which return only once all nodes have applied the operation.
func requireData(t *testing.T, c *local.Cluster, level string, want client.Data, when string) {
	t.Helper()
	for _, n := range c.Nodes {
		cl := n.Client().At(level)
		got, err := cl.ReadAll(t.Context())
		cl.Close()
		require.NoError(t, err, "%s, %s", n.Name, when)
		require.Empty(t, client.Diff(want, got, 10), "%s, %s", n.Name, when)
	}
}

// follower returns a follower of c and a client for it.
func follower(t *testing.T, c *local.Cluster) (*local.Server, *client.Client) {
	t.Helper()
	n := c.Followers(harness.Leader(t, c))[0]
	cl := n.Client()
	t.Cleanup(cl.Close)
	return n, cl
}

// restartAll stops the first node gracefully, kills the others, and then starts all nodes.
func restartAll(t *testing.T, c *local.Cluster) {
	t.Helper()
	require.NoError(t, c.Nodes[0].Stop())
	require.NoError(t, c.Nodes[1].Kill())
	require.NoError(t, c.Nodes[2].Kill())
	harness.Start(t, c)
}

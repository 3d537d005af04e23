// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// openSnapshots takes TSDB snapshots of n, in the default and the XOR-compatible encoding, and
// checks them in a stock Prometheus.
func openSnapshots(t *testing.T, bin string, n *local.Server, want client.Data) {
	t.Helper()
	c := n.Client()
	defer c.Close()
	for _, encoding := range []string{"", "xor"} {
		name, err := c.SnapshotIn(t.Context(), encoding)
		require.NoError(t, err)
		dir := filepath.Join(t.TempDir(), "data")
		require.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Join(n.Dir, "snapshots", name))))
		s := harness.Stock(t, local.StockOptions{Bin: bin, Data: dir, Flags: []string{features}})
		if encoding == "" {
			requireData(t, want, s.Server)
			continue
		}
		got, encodings := read(t, s.Server, newReader)
		require.ElementsMatch(t, legacyEncodings, encodings)
		require.Empty(t, client.Diff(want.WithoutStarts(), got, 5))
	}
}

// migrate kills a stock Prometheus, starts a node on a copy of its data directory, and checks the
// migrated data.
func migrate(t *testing.T, stock *local.Stock, want client.Data) {
	t.Helper()
	require.NoError(t, stock.Kill())
	blocks, err := filepath.Glob(filepath.Join(stock.Dir, "01*"))
	require.NoError(t, err)
	require.NotEmpty(t, blocks, "the data must be partly in blocks and partly in the WAL")
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{features}})
	n := c.Nodes[0]
	require.NoError(t, os.CopyFS(n.Dir, os.DirFS(stock.Dir)))
	harness.Start(t, c)
	harness.ReadAll(t, n) // It waits for the migration.
	requireData(t, want, n)
}

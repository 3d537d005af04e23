// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/e2e/admin/fill"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestSnapshotAfterDeletesSideBySide opens a snapshot in Prometheus, after deletes that overlap,
// repeat each other and have no end. The deleted samples are still in the snapshot's linked blocks.
func TestSnapshotAfterDeletesSideBySide(t *testing.T) {
	t.Parallel()
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 1})
	harness.Start(t, c)
	n := c.Nodes[0]
	cl := harness.Clients(t, c.Nodes)[0]
	const step, count = 15_000, 100
	start := time.Now().Add(-30 * time.Minute).UnixMilli()
	model := client.Data{}
	// The first job keeps the share of deleted samples too small for a rewrite.
	for job, series := range map[string]int{"untouched": 200, "ranges": 2, "tail": 2, "all": 2} {
		rows := fill.Grid{Job: job, Series: series, Start: start, Step: step, Count: count}.Make(1)
		require.NoError(t, cl.Write(t.Context(), rows))
		fill.Merge(model, rows)
	}
	_, err := cl.Snapshot(t.Context()) // This flushes the samples to blocks.
	require.NoError(t, err)

	const open = -1
	for _, d := range []struct {
		job         string
		first, last int64
	}{
		{"ranges", 10, 20},
		{"ranges", 50, 60},
		{"ranges", 15, 25},
		{"ranges", 50, 60},
		{"tail", 30, 35},
		{"tail", 80, open},
		{"tail", 70, open},
		{"all", 0, open},
		{"all", 0, open},
	} {
		mint, maxt := start+d.first*step, start+count*step
		params := url.Values{"match[]": {fmt.Sprintf(`{job=%q}`, d.job)}, "start": {client.Seconds(mint)}}
		if d.last != open {
			maxt = start + d.last*step
			params.Set("end", client.Seconds(maxt))
		}
		require.NoError(t, cl.Delete(t.Context(), params))
		fill.Erase(model, d.job, mint, maxt)
	}
	name, err := cl.Snapshot(t.Context())
	require.NoError(t, err)
	snapshot := filepath.Join(n.Dir, "snapshots", name)
	tombstones, err := filepath.Glob(filepath.Join(snapshot, "*", "tombstones"))
	require.NoError(t, err)
	require.NotEmpty(t, tombstones)

	dir := filepath.Join(t.TempDir(), "data")
	require.NoError(t, os.CopyFS(dir, os.DirFS(snapshot)))
	stock := harness.Stock(t, local.StockOptions{Bin: harness.BuildStock(t), Data: dir, Flags: []string{"--web.enable-admin-api"}})
	requireData(t, model, n)
	requireData(t, model, stock.Server)
	require.NoError(t, harness.Clients(t, []*local.Server{stock.Server})[0].Clean(t.Context()))
	requireData(t, model, stock.Server)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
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

// minBlock is the minimum size in bytes of each node's chunk files before the cleanup starts.
const minBlock = 1 << 20

// TestCleanTombstones deletes too little for an automatic rewrite, and requests a tombstone cleanup
// on a follower. Every node must reclaim the disk space.
func TestCleanTombstones(t *testing.T) {
	t.Parallel()
	c := harness.New(t)
	_, cl := follower(t, c)
	start := time.Now().Add(-50 * time.Minute).UnixMilli()
	model := client.Data{}
	const kept, dropped = 198, 2 // Series.
	for job, series := range map[string]int{"keep": kept, "drop": dropped} {
		rows := fill.Grid{Job: job, Series: series, Start: start, Step: 1000, Count: 1200}.Make(uint64(series))
		require.NoError(t, cl.Write(t.Context(), rows))
		fill.Merge(model, rows)
	}
	before := awaitBlocks(t, c)

	require.NoError(t, cl.Delete(t.Context(), url.Values{"match[]": {`{job="drop"}`}}))
	require.NoError(t, cl.Clean(t.Context()))
	for _, n := range c.Nodes {
		deleted := before[n.Name] * dropped / (kept + dropped)
		// Poll, because replaced blocks are removed in the background.
		harness.Await(t, 10*time.Second, "disk space to be reclaimed on "+n.Name, func(context.Context) error {
			if after := blockBytes(t, n); after > before[n.Name]-deleted*3/4 {
				return fmt.Errorf("%d bytes of chunks, %d before", after, before[n.Name])
			}
			return nil
		})
	}
	fill.Erase(model, "drop", 0, start*2)
	requireData(t, c, client.Local, model, "cleaned")
}

// awaitBlocks flushes the written samples to blocks on every node, and returns the size of each
// node's chunk files. It triggers the flush by taking a TSDB snapshot, and then removes the
// snapshot because its hard links would keep the disk space in use.
func awaitBlocks(t *testing.T, c *local.Cluster) map[string]int64 {
	t.Helper()
	_, cl := follower(t, c)
	name, err := cl.Snapshot(t.Context())
	require.NoError(t, err)
	sizes := map[string]int64{}
	for _, n := range c.Nodes {
		require.NoError(t, os.RemoveAll(filepath.Join(n.Dir, "snapshots", name)))
		harness.Await(t, 60*time.Second, "blocks on "+n.Name, func(context.Context) error {
			if sizes[n.Name] = blockBytes(t, n); sizes[n.Name] < minBlock {
				return fmt.Errorf("%d bytes of chunks", sizes[n.Name])
			}
			return nil
		})
	}
	return sizes
}

// blockBytes returns the total size of the chunk files in a node's live directory.
func blockBytes(t *testing.T, n *local.Server) int64 {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(n.Dir, "live", "*", "chunks", "[0-9]*"))
	require.NoError(t, err)
	sum := int64(0)
	for _, f := range files {
		if info, err := os.Stat(f); err == nil { // A compaction may have removed the file.
			sum += info.Size()
		}
	}
	return sum
}

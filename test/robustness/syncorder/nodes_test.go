// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package syncorder

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestSingleNode follows a node from the migration of a Prometheus directory to its forced recovery.
func TestSingleNode(t *testing.T) {
	traced(t, func(tr *trace) {
		bucketFile := writeConfig(t, fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", tr.abs("bucket")))
		c := newCluster(tr, 1, "--enable-feature=st-storage", "--objstore.config-file="+bucketFile)
		n := c.Nodes[0]
		old := c.writeBlock("migrated", n.Dir) // Unsynced, as after an operator's cp.
		harness.Start(t, c.Cluster)
		c.awaitLog(n, "Migration from Prometheus is complete")
		require.NoError(t, durable.RemoveAll(old))
		c.importBlock(n)

		c.writeUntil(n, "log compaction", func() bool { return tr.checked[ruleTruncate] > 0 })
		require.NoError(t, n.Client().Delete(t.Context(), url.Values{"match[]": {`m{i="0"}`}}))
		replaced := tr.checked[ruleReplace]
		c.writeUntil(n, "a snapshot with tombstones", func() bool { return tr.checked[ruleReplace] > replaced+1 })
		for _, encoding := range []string{"", "xor"} {
			_, err := n.Client().SnapshotIn(t.Context(), encoding)
			tr.requireDurable("n1/snapshots", err)
			tr.requireDurable("n1/snapshots-made", nil)
		}
		require.NoError(t, n.Client().Clean(t.Context()))
		tr.requireDurable("backup", command(t, "backup", "--url="+n.Addr, "--to="+tr.abs("backup")))
		c.awaitFile("bucket/*/meta.json")
		c.stop(n)

		require.NoError(t, command(t, "recover", "--yes", n.Dir))
		c.requireNodeDurable(n)
		tr.requireChecked(rulePublish, ruleCommit, ruleAppend, ruleRemove)
	})
}

// TestCluster covers bootstrap, a distributed import, and catch-ups with and without local blocks.
func TestCluster(t *testing.T) {
	traced(t, func(tr *trace) {
		c := newCluster(tr, 3)
		harness.Start(t, c.Cluster)
		leader := harness.Leader(t, c.Cluster)
		follower := c.Followers(leader)[0]
		c.importBlock(leader)
		c.stop(follower)
		require.NoError(t, leader.Client().Delete(t.Context(), url.Values{"match[]": {`imported{i="0"}`}}))
		c.writeUntil(leader, "log compaction on both nodes", func() bool { return tr.checked[ruleTruncate] > 5 })
		for range 2 {
			harness.Start(t, c.Cluster)
			harness.Await(t, timeout, "a catch-up", func(context.Context) error {
				if harness.Metrics(t, follower).Sum("deucalion_raft_snapshot_installs_total") == 0 {
					return errors.New("no snapshot has been installed")
				}
				return nil
			})
			c.stop(follower)
			require.NoError(t, durable.RemoveAll(follower.Dir))
		}
	})
}

// TestUnsyncedDirectory starts and recovers a node with files that are only in the page cache.
func TestUnsyncedDirectory(t *testing.T) {
	traced(t, func(tr *trace) {
		c := newCluster(tr, 1)
		n := c.Nodes[0]
		harness.Start(t, c.Cluster)
		c.importBlock(n)
		c.write(n)
		c.stop(n)
		require.NoError(t, os.Rename(n.Dir, tr.abs("original.tmp")))
		require.NoError(t, os.CopyFS(n.Dir, os.DirFS(tr.abs("original.tmp"))))
		harness.Start(t, c.Cluster)
		tr.requireDurable("n1/snapshots-raft", nil)
		tr.awaitDurable("n1/imports")
		tr.awaitDurable("n1/raft")

		require.NoError(t, n.Stop())
		indexes, err := filepath.Glob(tr.abs("n1/snapshots-raft/*/data/blocks/*/index"))
		require.NoError(t, err)
		require.NotEmpty(t, indexes)
		index, err := os.ReadFile(indexes[0])
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(indexes[0], index, 0o644))
		tr.requireDurable("n1/snapshots-raft", command(t, "recover", "--yes", n.Dir))
	})
}

func TestIsland(t *testing.T) {
	traced(t, func(tr *trace) {
		rules := writeConfig(t, "groups: [{name: g, interval: 3s, rules: [{alert: A, expr: vector(1)}]}]")
		config := writeConfig(t, fmt.Sprintf("{global: {scrape_interval: 1s}, rule_files: [%q]}", rules))
		c := newCluster(tr, 2, "--cluster.island-after=5s", "--config.file="+config)
		harness.Start(t, c.Cluster)
		require.NoError(t, c.Nodes[1].Kill())
		c.awaitFile("n1/island/values.json")
		tr.awaitDurable("n1/island")
		require.Positive(t, tr.disk.find("n1/island/samples/wal/00000000").written)

		harness.Start(t, c.Cluster)
		harness.Await(t, timeout, "the removal of the local store", func(context.Context) error {
			tr.update()
			if tr.disk.find("n1/island") != nil || tr.disk.find("n1/island.tmp") != nil {
				return os.ErrExist
			}
			return nil
		})
		require.Empty(t, tr.disk.unsynced("n1/island"))
	})
}

func TestKeygen(t *testing.T) {
	traced(t, func(tr *trace) {
		tr.requireDurable("cluster.key", command(t, "keygen", tr.abs("cluster.key")))
		tr.requireChecked(rulePublish)
	})
}

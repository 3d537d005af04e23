// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// measureRepair returns the bytes of indexes and chunk segments that a cluster verifies from the first
// read of a corrupt chunk until the end of its repair, and the size of the blocks.
func measureRepair(t *testing.T, oldBlocks int) (read, blockBytes int64) {
	t.Helper()
	simulateAlone(t, func(t *sim) {
		exited := make(chan error, 3)
		l := newInSync(t, func(c *cluster.Config) {
			c.SnapshotEntries, c.OnFatal = 1<<40, func(err error) { exited <- err }
		})
		n := l.behind
		l.leader.fill(l.total-l.missing, oldBlocks)
		l.leader.padLog()
		time.Sleep(time.Minute) // Lets the compactions end.
		for _, node := range l.nodes {
			for range 2 {
				node.snapshotOfBlocks()
			}
		}
		dir, manifest := n.newestSnapshot()
		blockBytes = blocks.TotalBytes(manifest.Blocks)
		file, err := os.OpenFile(filepath.Join(manifest.Blocks[2].Dir(filepath.Join(dir, "blocks")), "chunks", "000001"), os.O_WRONLY, 0)
		require.NoError(t, err)
		_, err = file.WriteAt([]byte("corrupt"), 20)
		require.NoError(t, err)
		require.NoError(t, file.Close())

		var verified atomic.Int64
		failpoint.OnRead.Store(new(func(path string, bytes int) {
			if filepath.Base(path) == "index" || filepath.Base(filepath.Dir(path)) == "chunks" {
				verified.Add(int64(bytes))
			}
		}))
		defer failpoint.OnRead.Store(nil)
		_, err = n.dump(labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
		require.ErrorContains(t, err, "checksum")
		<-exited
		n.stop()
		n.start()
		n.waitReady()
		read = verified.Load()
		require.Positive(t, n.kept())
		require.Equal(t, l.leader.content(), n.content())
	})
	return read, blockBytes
}

// A repair reads the corrupt block a few times, and no intact one. The node's snapshots are newer than
// the leader's, so it must also ask for another offer.
func TestRepairCostIgnoresIntactBlocks(t *testing.T) {
	const oldBlocks, readsOfTheCorruptBlock = 20, 8
	read, blockBytes := measureRepair(t, oldBlocks)
	t.Logf("read %d of %d bytes", read, blockBytes)
	require.Positive(t, read)
	require.Less(t, read, blockBytes/oldBlocks*readsOfTheCorruptBlock)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// measureRepair returns the bytes that a cluster reads from the first read of a corrupt chunk until
// the end of its repair, and the size of the blocks.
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

		before := bytesRead(t)
		_, err = n.dump(labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
		require.ErrorContains(t, err, "checksum")
		<-exited
		n.stop()
		n.start()
		n.waitReady()
		read = bytesRead(t) - before
		require.Positive(t, n.kept())
		require.Equal(t, l.leader.content(), n.content())
	})
	return read, blockBytes
}

// An intact block costs a repair only its meta.json and its lines in the manifests.
func TestRepairCostIgnoresIntactBlocks(t *testing.T) {
	few, fewBytes := measureRepair(t, 10)
	many, manyBytes := measureRepair(t, 40)
	t.Logf("read %d of %d bytes, and %d of %d", few, fewBytes, many, manyBytes)
	const moreBlocks, metadataBytes = 30, 16 << 10
	require.Greater(t, manyBytes-fewBytes, int64(2*moreBlocks*metadataBytes))
	require.Less(t, many-few, int64(moreBlocks*metadataBytes))
}

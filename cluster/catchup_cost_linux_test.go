// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// bytesRead returns how many bytes this process has read from files. The simulated network does not
// count, and neither do memory mappings.
func bytesRead(t testing.TB) (n int64) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/io")
	require.NoError(t, err)
	_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	require.NoError(t, err)
	return n
}

// catchUpCost is the work of all three nodes for one catch-up and its check.
type catchUpCost struct{ read, fetched, hashed, blockBytes int64 }

func measureCatchUp(t *testing.T, oldBlocks int) (c catchUpCost) {
	t.Helper()
	simulateAlone(t, func(t *sim) {
		l := newInSync(t, func(c *cluster.Config) { c.SnapshotEntries = 1 << 40 })
		n := l.behind
		l.leader.fill(l.total-l.missing, oldBlocks)
		l.total = oldBlocks + l.missing
		for _, node := range l.nodes {
			node.eventually("the old samples arrive", func() bool { return node.fsm.MaxTime() == l.leader.fsm.MaxTime() })
			require.NoError(t, node.Snapshot(t.Context()))
		}
		n.proxy.block()
		l.advance(t)
		time.Sleep(time.Minute) // Lets the compactions end.
		require.GreaterOrEqual(t, len(n.fsm.Storage().BlockMetas()), oldBlocks-1)

		before := bytesRead(t)
		n.proxy.forwardTo(n.ListenAddress())
		n.eventually("the node catches up", func() bool { return n.metric("deucalion_cluster_digests_total") > 0 })
		n.waitChecked()
		c = catchUpCost{
			read: bytesRead(t) - before, fetched: n.fetched(), hashed: int64(n.metric("deucalion_fsm_digest_samples_total")),
			blockBytes: n.fsm.Storage().BlocksSize(),
		}
		l.requireCaughtUp(t)
	})
	return c
}

// An old block costs a catch-up only its meta.json and its lines in the manifests.
func TestCatchUpCostIgnoresOldBlocks(t *testing.T) {
	few, many := measureCatchUp(t, 10), measureCatchUp(t, 100)
	t.Logf("10 old blocks: %+v; 100 old blocks: %+v", few, many)
	const moreBlocks, metadataBytes = 90, 8 << 10
	require.Greater(t, many.blockBytes-few.blockBytes, int64(5*moreBlocks*metadataBytes))
	require.Less(t, many.read-few.read, int64(moreBlocks*metadataBytes))
	require.InEpsilon(t, few.fetched, many.fetched, 0.02)
	require.Equal(t, few.hashed, many.hashed)
}

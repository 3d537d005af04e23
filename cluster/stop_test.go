// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/storage"
)

// A node whose final snapshot waits for a flush abandons the snapshot, stops without an error, and
// replays its log at the next start.
func TestShutdownDuringABlockedFlush(t *testing.T) {
	simulate(t, func(t *sim) {
		const samples = 20
		n := startNodeWith(t, cluster.Config{NodeID: "n0"}, 0, storage.Options{FreezeSamples: samples}, nil)
		n.waitReady()
		unblock := make(chan struct{})
		n.fsm.Storage().SetRetentionTime(func() time.Duration { // Each flush calls this.
			<-unblock
			return 0
		})
		for i := range samples {
			n.mustWrite(i)
		}
		start := time.Now()
		n.down = true
		err := n.Shutdown(t.Context())
		close(unblock)
		require.NoError(t, n.fsm.Close())
		require.NoError(t, err)
		require.InDelta(t, 30, time.Since(start).Seconds(), 3, "simulated seconds until the snapshot is abandoned")
		require.Empty(t, n.snapshotDirs())

		n.start()
		n.waitCount(samples)
	})
}

// Raft cannot stop while Apply waits for a flush.
func TestShutdownDuringAWriteStall(t *testing.T) {
	simulate(t, func(t *sim) {
		const samples = 400
		leader, followers := startSmallCluster(t)
		n := followers[0]
		repair := n.breakFlushes()
		for i := range samples {
			leader.mustWrite(i)
		}
		require.Less(t, n.count(), samples, "the follower must be stalled")
		n.stop()

		repair()
		n.start()
		n.waitCount(samples)
	})
}

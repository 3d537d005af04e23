// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// A leader that can read the bucket but not write to it steps down, unless no node can write.
func TestBucketRejectsWritesOfLeader(t *testing.T) {
	inWorld(t, 1, 0, func(w *world) {
		w.storageFlags = storageFlags{bucket: newFlakyBucket(w.rng(5, 0))}
		w.config = "global: {external_labels: {cluster: sim}}"
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		odd, flags := w.machines[2], w.storageFlags
		flags.bucket = newFlakyBucket(w.rng(5, 1))
		flags.bucket.InMemBucket = w.bucket.InMemBucket // The same bucket with other credentials.
		odd.flagOverride = &flags
		w.restart(0)
		w.must(func(ctx context.Context, p *process) error { return p.cluster.Failover.TransferLeadership(ctx, odd.id) })
		time.Sleep(5 * time.Second)

		anyName, term := "", w.gauge("deucalion_raft_term")
		flags.bucket.rejectSuffix.Store(&anyName)
		w.bucket.rejectSuffix.Store(&anyName)
		w.push(orders, scraped(ago(day/2), ago(0)))
		time.Sleep(40 * time.Second)
		require.True(w, odd.running.Load().cluster.Roster.IsLeader())
		require.Equal(w, term, w.gauge("deucalion_raft_term"))

		w.bucket.rejectSuffix.Store(nil)
		time.Sleep(30 * time.Second)
		require.False(w, odd.running.Load().cluster.Roster.IsLeader())
		w.awaitCatalog("an upload", func(c bucket.Catalog) bool { return len(c.Blocks) > 0 })
	})
}

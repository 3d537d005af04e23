// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

// A leader whose catch-up has lost samples uploads nothing, even while no majority can prove it wrong.
// The bucket would otherwise lack those samples forever.
func TestBucketGetsNothingFromUncheckedLeader(t *testing.T) {
	inWorld(t, 1, 0, func(w *world) {
		w.storageFlags = storageFlags{bucket: newFlakyBucket(w.rng(5, 0))}
		w.config = "global: {external_labels: {cluster: sim}}"
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		written := scraped(ago(30*time.Minute), ago(0))
		w.push(orders, written)
		time.Sleep(time.Second)
		right, wrong, away := w.machines[0], w.machines[1], w.machines[2]
		for _, m := range w.machines {
			m.stop()
		}
		manifests, err := filepath.Glob(filepath.Join(wrong.dir, "snapshots-raft", "*", "data", snapshot.ManifestName))
		require.NoError(w, err)
		for _, name := range manifests {
			filetest.EditWithChecksum(w, name, func(m map[string]any) {
				m["blocks"], m["catch_up"] = nil, snapshot.CatchUpState{Unchecked: &entry.TimeRange{Mint: ago(time.Hour), Maxt: ago(0)}}
			})
		}

		time.Sleep(4 * time.Hour)
		right.start()
		wrong.start()
		w.must(func(ctx context.Context, p *process) error {
			return p.cluster.Failover.TransferLeadership(ctx, wrong.id)
		})
		w.push(refunds, []sample{{time.Now().UnixMilli(), 1}}) // Makes the orders old enough for an upload.
		time.Sleep(2 * time.Minute)
		require.True(w, wrong.running.Load().cluster.Roster.IsLeader())
		require.LessOrEqual(w, shipper.UploadPosition(wrong.running.Load().fsm), written[0].t)

		away.start()
		require.Eventually(w, func() bool { return wrong.fatalError() != nil }, 10*time.Minute, time.Second)
		require.ErrorIs(w, wrong.fatalError(), fsm.ErrDiffers)
		wrong.stop()
		wrong.start()
		w.awaitHealthy()
		w.awaitCatalog("the upload of the orders", func(c bucket.Catalog) bool { return len(c.Blocks) == 1 })
		// The node has its whole log here, so it repairs itself without a catch-up and its check.
		w.must(func(ctx context.Context, p *process) error {
			r, err := p.digests.Digest(ctx, []entry.TimeRange{{Mint: ago(day), Maxt: time.Now().UnixMilli()}})
			if err == nil {
				require.Equal(w, consistency.Equal, r.Result)
			}
			return err
		})
		require.Zero(w, wrong.running.Load().metric("deucalion_raft_snapshot_installs_total"))
		w.compareNodes()
	})
}

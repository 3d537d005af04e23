// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

func TestQuarantinedSnapshotIsDeletedAfterTheUndoWindow(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(*cluster.Config) {})
		bad := nodes[0]
		restartAfter := func(downtime time.Duration) {
			for _, n := range nodes {
				n.cfg.ListenAddress = n.ListenAddress()
				n.crash()
			}
			time.Sleep(downtime)
			for _, n := range nodes {
				n.start()
			}
			bad.waitReady()
			time.Sleep(15 * time.Second)
		}
		bad.writeMany(0, 20)
		bad.waitCount(20)
		require.NoError(t, bad.Snapshot(t.Context()))
		newest, _ := bad.newestSnapshot()
		makeUnrestorable(t, newest)
		quarantined := filepath.Dir(newest) + ".damaged"

		restartAfter(0)
		bad.mustWrite(20)
		require.NoError(t, bad.Snapshot(t.Context()))
		time.Sleep(15 * time.Second)
		restartAfter(expiry.DefaultUndoWindow - time.Hour)
		require.DirExists(t, quarantined)
		restartAfter(time.Hour)
		require.NoDirExists(t, quarantined)
		bad.waitCount(21)
	})
}

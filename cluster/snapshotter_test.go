// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// failTwoSnapshots makes the first two snapshots fail with the errors that Raft returns during a
// configuration change and a leadership transfer. It returns the number of attempts.
func failTwoSnapshots(c *cluster.Config) (asked *atomic.Int64) {
	asked = new(atomic.Int64)
	c.Hooks.Snapshot = func() error {
		switch asked.Add(1) {
		case 1:
			return errors.New("cannot take snapshot now, wait until the configuration entry at 9 has been applied (have applied 8)")
		case 2:
			return raft.ErrLeadershipTransferInProgress
		}
		return nil
	}
	return asked
}

// A snapshot that failed because of a pending configuration change is retried without further
// writes.
func TestSnapshotAfterAConfigurationChange(t *testing.T) {
	simulate(t, func(t *sim) {
		cfg := cluster.Config{NodeID: "n0", SnapshotLogBytes: 64 << 10}
		asked := failTwoSnapshots(&cfg)
		n := startNode(t, cfg)
		n.waitReady()
		for i := 0; asked.Load() == 0; i++ {
			n.fill(i, i+1)
			time.Sleep(time.Second)
		}
		n.eventually("a snapshot is taken", func() bool { return n.metric("deucalion_raft_snapshots_total") > 0 })
		require.Len(t, n.snapshotDirs(), 1, "the first counted snapshot must be the successful one")
	})
}

// The snapshot at shutdown is also retried after a pending configuration change.
func TestShutdownSnapshotAfterAConfigurationChange(t *testing.T) {
	simulate(t, func(t *sim) {
		cfg := cluster.Config{NodeID: "n0"}
		asked := failTwoSnapshots(&cfg)
		n := startNode(t, cfg)
		n.waitReady()
		n.mustWrite(1)
		n.stop()
		require.EqualValues(t, 3, asked.Load())
		require.Len(t, n.snapshotDirs(), 1)
	})
}

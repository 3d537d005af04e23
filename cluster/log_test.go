// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// markSent records that the named remote-write endpoint has received the log up to index.
func (n *testNode) markSent(name string, index uint64) {
	n.t.Helper()
	_, err := n.Requests.Propose(n.t.Context(), entry.EncodeShipped(entry.Shipped{Positions: map[string]uint64{name: index}}))
	require.NoError(n.t, err)
}

// growLog writes several rounds of samples with a snapshot after each, so that Raft truncates as
// much of the log as it may.
func (n *testNode) growLog() {
	n.t.Helper()
	for round := range 4 {
		n.writeMany(round*400, round*400+400)
		require.NoError(n.t, n.Snapshot(n.t.Context()))
	}
}

func TestLogIsKeptForRemoteWrite(t *testing.T) {
	simulate(t, func(t *sim) {
		cfg := cluster.Config{NodeID: "a", TrailingLogBytes: 1, SnapshotEntries: 1 << 40, LogSegmentBytes: 64 << 10}
		n := startNode(t, cfg)
		n.waitReady()
		first := n.mustWrite(5000)
		n.markSent("sink", first)
		n.growLog()
		b, err := n.Log.AppliedEntry(first + 2)
		require.NoError(t, err)
		require.True(t, entry.KindOf(b) == entry.KindAppend)

		n.markSent("sink", first+1000)
		n.growLog()
		_, err = n.Log.AppliedEntry(first + 2)
		require.ErrorIs(t, err, cluster.ErrCompacted)
		b, err = n.Log.AppliedEntry(first + 1001)
		require.NoError(t, err)
		require.NotNil(t, b)
		require.LessOrEqual(t, n.Log.FirstLogIndex(), first+1001)

		last, _ := n.fsm.Applied()
		_, err = n.Log.AppliedEntry(last + 1)
		require.ErrorContains(t, err, "not applied")
	})
}

func TestLogForRemoteWriteIsBounded(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{
			NodeID: "a", TrailingLogBytes: 1, SnapshotEntries: 1 << 40, LogSegmentBytes: 64 << 10, UnshippedLogBytes: 64 << 10,
		})
		n.waitReady()
		first := n.mustWrite(5000)
		n.markSent("sink", first)
		n.growLog()
		_, err := n.Log.AppliedEntry(first + 2)
		require.ErrorIs(t, err, cluster.ErrCompacted)
	})
}

// Unless the operator has set a size, a backlog of any size is kept for two hours.
func TestLogForRemoteWriteLastsTwoHours(t *testing.T) {
	simulate(t, func(t *sim) {
		cfg := cluster.Config{NodeID: "a", TrailingLogBytes: 1, SnapshotEntries: 1 << 40, LogSegmentBytes: 64 << 10}
		cfg.ScaleDownUnshippedLog()
		n := startNode(t, cfg)
		n.waitReady()
		n.markSent("sink", n.mustWrite(5000))
		oldest := n.mustWrite(5001)
		time.Sleep(2 * time.Hour)
		newer := n.mustWrite(5002)
		n.growLog()
		require.LessOrEqual(t, n.Log.FirstLogIndex(), oldest)

		time.Sleep(20 * time.Minute)
		n.growLog()
		require.Greater(t, n.Log.FirstLogIndex(), oldest)
		require.LessOrEqual(t, n.Log.FirstLogIndex(), newer)
	})
}

// The log that is kept for a dead endpoint uses the free disk space, but does not stop writes.
func TestLogForRemoteWriteGivesWayToWrites(t *testing.T) {
	simulate(t, func(t *sim) {
		const mib = 1 << 20
		var volume atomic.Int64
		volume.Store(5 * mib)
		cfg := cluster.Config{
			NodeID: "a", Dir: t.TempDir(), MinFree: mib, TrailingLogBytes: 64 << 10, SnapshotLogBytes: 256 << 10, LogSegmentBytes: 64 << 10,
		}
		logBytes := func() int64 { return durable.Size(filepath.Join(cfg.Dir, "raft", "wal")) }
		cfg.Hooks.Room = fakeDiskSpace(func() int64 { return volume.Load() - logBytes() })
		n := startNode(t, cfg)
		n.waitReady()
		index := n.put(strings.Repeat("m", 8<<10), 1_000_000, 1).Index
		n.markSent("sink", index)
		samples, err := n.Log.AppliedEntry(index)
		require.NoError(t, err)
		for written := 0; written < 6*mib; written += len(samples) {
			_, err := n.Requests.Propose(t.Context(), samples)
			require.NoError(t, err)
			time.Sleep(250 * time.Millisecond)
		}
		require.Greater(t, logBytes(), int64(3*mib), "the endpoint loses only the oldest entries")

		// Another program takes space while the node is down.
		n.stop()
		volume.Store(logBytes() + mib*3/4)
		n.start()
		time.Sleep(15 * time.Second)
		_, err = n.Requests.Propose(t.Context(), samples)
		require.NoError(t, err)
		require.Greater(t, logBytes(), int64(2*mib))
	})
}

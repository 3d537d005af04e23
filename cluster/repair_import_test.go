// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/storage"
)

// The start replays the import, whose directory has a hard link to the corrupt file.
func TestImportedBlockIsRepairedByOneRestart(t *testing.T) {
	simulate(t, func(t *sim) {
		exited := make(chan error, 3)
		nodes := startCluster(t, func(c *cluster.Config) { c.OnFatal = func(err error) { exited <- err } })
		leader, rest := leaderOf(t, nodes)
		bad := rest[0]
		leader.mustImport(blockOf(t, 0, 10))
		bad.waitCount(10)
		corruptChunks(t, bad.cfg.Dir)
		_, err := bad.dump(labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
		require.ErrorContains(t, err, "checksum")
		select {
		case <-exited:
		case <-time.After(time.Minute):
			require.FailNow(t, "the node did not exit for a repair")
		}
		bad.stop()
		bad.restart(nodes)
		bad.waitReady()
		require.Equal(t, leader.content(), bad.content())
		time.Sleep(time.Minute)
		require.Empty(t, exited)
	})
}

// Applying the late sample would stop the state machine, and so would each replay.
func TestSingleNodeRefusesWriteIntoCorruptBlock(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startSingleNode(t)
		n.put("m", 1000, 1)
		n.put("m", 1010, 2)
		n.snapshotOfBlocks()
		n.waitBlock(1010)
		corruptChunks(t, n.cfg.Dir)

		b := n.fsm.NewBatch()
		defer b.Release()
		b.Series(labels.FromStrings("__name__", "m"))
		b.Add(storage.Sample{T: 1005, V: 3})
		_, err := b.Commit(t.Context(), n.Requests)
		require.ErrorContains(t, err, "checksum")
		<-n.fsm.Corrupted()
		time.Sleep(time.Minute)
		require.NoError(t, n.Ready())
		require.Empty(t, n.put("m", 1020, 4).Refused)
	})
}

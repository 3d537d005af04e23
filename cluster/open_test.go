// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// If the newest snapshot is corrupt, the node replays the log from the older one.
func TestCorruptSnapshot(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{TrailingLogBytes: 1, LogSegmentBytes: 64 << 10})
		n.waitReady()
		for i := range 3 {
			n.writeMany(i*700, (i+1)*700)
			require.NoError(t, n.Snapshot(t.Context()))
		}
		n.crash()
		s, err := snapshotstore.Open(n.cfg.Dir, n.cfg.Logger)
		require.NoError(t, err)
		latest, ok := s.Latest()
		require.True(t, ok)
		meta := filepath.Join(filepath.Dir(latest), "meta.json")
		b, err := os.ReadFile(meta)
		require.NoError(t, err)
		b[10] ^= 1
		require.NoError(t, os.WriteFile(meta, b, 0o644))

		n.start()
		n.waitReady()
		require.Equal(t, 2100, n.count())
		require.DirExists(t, filepath.Dir(latest)+".damaged")
		require.Equal(t, 1.0, n.metric("deucalion_cluster_heals_total"))
		n.crash()

		// Without any snapshot, the log does not reach back far enough. The node must fail to start
		// rather than lose data.
		require.NoError(t, os.RemoveAll(filepath.Join(n.cfg.Dir, "snapshots-raft")))
		s, err = snapshotstore.Open(n.cfg.Dir, n.cfg.Logger)
		require.NoError(t, err)
		f, err := fsm.Open(fsm.Options{Dir: n.cfg.Dir}, "")
		require.NoError(t, err)
		defer f.Close()
		n.cfg.Registerer = prometheus.NewRegistry()
		_, err = cluster.Open(n.cfg, f, s)
		require.ErrorIs(t, err, durable.ErrCorrupt)
	})
}

func TestInvalidEntryAndConfig(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "a", MaxInFlightBytes: 1 << 20})
		n.waitReady()
		_, err := n.Requests.Propose(t.Context(), make([]byte, cluster.MaxEntryBytes+1))
		require.ErrorIs(t, err, cluster.ErrTooLarge)

		open := func(change func(*cluster.Config)) error {
			cfg := n.cfg
			cfg.Registerer = prometheus.NewRegistry()
			change(&cfg)
			s, err := snapshotstore.Open(cfg.Dir, cfg.Logger)
			require.NoError(t, err)
			f, err := fsm.Open(fsm.Options{Dir: t.TempDir()}, "")
			require.NoError(t, err)
			defer f.Close()
			node, err := cluster.Open(cfg, f, s)
			if err == nil {
				node.Crash()
			}
			return err
		}
		require.ErrorContains(t, open(func(*cluster.Config) {}), "another process")
		n.stop()
		require.ErrorContains(t, open(func(c *cluster.Config) { c.NodeID = "b" }), `belongs to node "a"`)
		require.ErrorIs(t, open(func(c *cluster.Config) { c.LogStore = raftlog.BoltDB }), raftlog.ErrOtherKind)
		require.Error(t, open(func(c *cluster.Config) { c.NodeID = "a b" }))
		require.Error(t, open(func(c *cluster.Config) { c.LogStore = "x" }))
	})
}

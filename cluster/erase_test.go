// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"bytes"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestRepeatedErasureSeesThatItsObstacleIsGone(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "a"})
		n.waitReady()
		n.markSent("sink", n.mustWrite(0))
		n.writeMany(1, 5)
		selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "user", "secret")}
		deleted, err := n.Requests.Propose(t.Context(), entry.EncodeDelete(entry.Delete{ID: "d", Selectors: [][]*labels.Matcher{selector}, Maxt: 1}))
		require.NoError(t, err)

		unfinished := n.Maintenance.Erase(t.Context(), deleted.Index, nil)
		require.Len(t, unfinished, 1)
		require.EqualError(t, unfinished[0], "node a: a remote-write endpoint has not received all samples in the Raft log")

		n.markSent("sink", n.mustWrite(5))
		require.Empty(t, n.Maintenance.Erase(t.Context(), deleted.Index, nil))
	})
}

// filesWith returns the files in the node's data directory that contain text.
func (n *testNode) filesWith(text string) (names []string) {
	require.NoError(n.t, filepath.WalkDir(n.cfg.Dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(name)
		if bytes.Contains(content, []byte(text)) {
			names = append(names, name)
		}
		return err
	}))
	return names
}

// An erasure does not report success while a reader keeps a copy of a deleted series on the disk.
func TestErasureWaitsForReaders(t *testing.T) {
	const secret = "leaked_value"
	for name, tc := range map[string]struct {
		open    func(n *testNode) (end func() error)
		warning string
	}{
		"query": {func(n *testNode) func() error {
			q, err := n.fsm.Querier(0, 1<<40)
			require.NoError(n.t, err)
			return q.Close
		}, "in use by a query"},
		"consistency check": {func(n *testNode) func() error {
			p := n.fsm.Storage().PartialSnapshot(func(mint, maxt int64) bool { return mint <= maxt })
			return func() error { p.Release(); return nil }
		}, "consistency check"},
		"backup": {func(n *testNode) func() error {
			dir, _, err := n.fsm.WriteBlock(n.t.Context(), tsdb.BlockMeta{MaxTime: 1 << 40})
			require.NoError(n.t, err)
			return func() error { return os.RemoveAll(dir) }
		}, "in use by a backup"},
		"snapshot transfer": {func(n *testNode) func() error {
			release, err := n.LeaseNewestSnapshot()
			require.NoError(n.t, err)
			return release
		}, "in use by a Raft snapshot or its transfer"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				n := startNode(t, cluster.Config{NodeID: "a"})
				n.waitReady()
				n.put(secret, 1_000_000, 1)
				n.put("kept", 1_000_000, 1)
				n.snapshotOfBlocks()
				end := sync.OnceValue(tc.open(n))
				defer end()
				selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "__name__", "leak.*")}
				allTimes := entry.Delete{ID: "d", Selectors: [][]*labels.Matcher{selector}, Mint: math.MinInt64, Maxt: math.MaxInt64}
				deleted, err := n.Requests.Propose(t.Context(), entry.EncodeDelete(allTimes))
				require.NoError(t, err)

				unfinished := n.Maintenance.Erase(t.Context(), deleted.Index, nil)
				require.NotEmpty(t, n.filesWith(secret))
				require.Len(t, unfinished, 1)
				require.ErrorContains(t, unfinished[0], tc.warning)

				time.AfterFunc(time.Minute, func() { assert.NoError(t, end()) })
				require.Empty(t, n.Maintenance.Erase(t.Context(), deleted.Index, nil))
				require.Empty(t, n.filesWith(secret))
			})
		})
	}
}

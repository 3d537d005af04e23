// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestRepeatedErasureSeesThatItsObstacleIsGone(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "a"})
		n.waitReady()
		waitLevel(t, []*testNode{n})
		n.markSent("sink", n.mustWrite(0))
		n.writeMany(1, 5)
		selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "user", "secret")}
		deleted, err := n.Propose(t.Context(), entry.EncodeDelete(entry.Delete{ID: "d", Selectors: [][]*labels.Matcher{selector}, Maxt: 1}))
		require.NoError(t, err)

		unfinished := n.Erase(t.Context(), deleted.Index, nil)
		require.Len(t, unfinished, 1)
		require.EqualError(t, unfinished[0], "node a: a remote-write endpoint has not received all samples in the Raft log")

		n.markSent("sink", n.mustWrite(5))
		require.Empty(t, n.Erase(t.Context(), deleted.Index, nil))
	})
}

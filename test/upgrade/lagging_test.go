// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// laggingRelease holds three nodes of 0.2.0 (log format level 8) with unequal logs:
//   - n1 was the leader. Its log ends with a write that no other node has.
//   - n2 has all committed entries.
//   - n3 was killed earlier. It lacks committed entries with every kind of sample, failovers of an
//     HA pair, a delete, scrapes and stale markers.
const laggingRelease = "testdata/4d36677/lagging"

// laggingRecord holds the results of 0.2.0 on laggingRelease.
type laggingRecord struct {
	Committed upgrade.Results `json:"committed"`
	// WithTail is the result if n1 is elected, and so commits its last write.
	WithTail upgrade.Results `json:"with_tail"`
}

func prepareLagging(t *testing.T, sections ...string) *local.Cluster {
	return prepareCluster(t, 3, []string{replicaLabelFlag}, sections...)
}

// TestRecordedLaggingNodes starts two of the nodes, which must raise the level and serve without
// the third. A node that lags receives old entries from this version, and must apply them as 0.2.0
// did.
func TestRecordedLaggingNodes(t *testing.T) {
	t.Parallel()
	var record laggingRecord
	readJSON(t, laggingRelease, &record)
	// Of two nodes, only the one with the longer log can be elected.
	for name, want := range map[string]upgrade.Results{"n1": record.Committed, "n2": record.WithTail, "n3": record.WithTail} {
		t.Run("without "+name, func(t *testing.T) {
			c := prepareLagging(t)
			unpackCluster(t, laggingRelease, c)
			absent := c.Node(name)
			present := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *local.Server) bool { return n == absent })
			require.NotEmpty(t, want.Data)

			start(t, present...)
			requireHeldLevel(t, present...)
			for _, n := range present {
				requireSameResults(t, want, queryResults(t, n))
				require.Zero(t, harness.Metrics(t, n).Sum("deucalion_raft_snapshot_installs_total"), "%s must apply the old entries itself", n.Name)
			}

			start(t, absent)
			requireHeldLevel(t, c.Nodes...)
			for _, n := range c.Nodes {
				requireSameResults(t, want, queryResults(t, n))
			}
			harness.Same(t, c)
		})
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Every leader task has a failure counter from the start, so that rate() sees the first failure.
func TestLeaderTaskFailuresStartAtZero(t *testing.T) {
	simulate(t, func(t *sim) {
		t.digests = time.Hour
		n := startNode(t, cluster.Config{NodeID: "n", BootstrapExpect: 1})
		all, err := n.cfg.Registerer.(*prometheus.Registry).Gather()
		require.NoError(t, err)
		var duties []string
		for _, family := range all {
			if family.GetName() == "deucalion_cluster_duty_failures_total" {
				for _, m := range family.GetMetric() {
					duties = append(duties, m.GetLabel()[0].GetValue())
				}
			}
		}
		require.ElementsMatch(t, []string{"settings", "retention", "membership", "digest", "clock", "configuration", "machines", "addresses", "inheritance"}, duties)
	})
}

// A write with a fencing term succeeds during that term. After a leader change it fails, even if it
// is forwarded to the new leader.
func TestFencedWriteFailsAfterItsTerm(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		put := func(n *testNode, term uint64) error {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			var changes kv.Changes
			kv.BindJSONMap[struct{}](kv.Migrations).Set(&changes, n.ID(), struct{}{})
			return n.Requests.Put(ctx, term, changes)
		}
		terms := make(chan uint64, 64)
		for _, n := range nodes {
			n.Leadership.WhileLeading(func(_ context.Context, term uint64) {
				// It can fail if a busy machine has already caused another election.
				if put(n, term) == nil {
					terms <- term
				}
			})
		}
		first := <-terms
		require.NotZero(t, first)
		leader, _ := leaderOf(t, nodes)
		leader.transfer("")
		for second := first; second == first; {
			second = <-terms
		}
		for _, n := range nodes {
			require.ErrorIs(t, put(n, first), fsm.ErrTermOver)
		}
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// waitNotReadyReason waits until the node's Ready error contains all of parts.
func (n *testNode) waitNotReadyReason(parts ...string) {
	n.t.Helper()
	n.eventually("Ready reports: "+strings.Join(parts, ", "), func() bool {
		why := fmt.Sprint(n.Ready())
		for _, p := range parts {
			if !strings.Contains(why, p) {
				return false
			}
		}
		return true
	})
}

// startGroup starts one node for each of the given BootstrapExpect values.
func startGroup(t *sim, expect ...int) (nodes []*testNode) {
	for i, e := range expect {
		cfg := cluster.Config{NodeID: fmt.Sprintf("n%d", i), BootstrapExpect: e, Peers: []string{"127.0.0.1:1"}}
		if i > 0 {
			cfg.Peers = []string{nodes[0].Roster.Address()}
		}
		nodes = append(nodes, startNode(t, cfg))
	}
	return nodes
}

// Nodes that cannot form a cluster report which node is misconfigured, and how.
func TestBootstrapFailureReasons(t *testing.T) {
	t.Run("bootstrap-expect differs", func(t *testing.T) {
		simulate(t, func(t *sim) {
			for _, n := range startGroup(t, 3, 3, 5) {
				n.waitNotReadyReason("--cluster.bootstrap-expect is 3 on n0, n1 and 5 on n2")
			}
		})
	})
	t.Run("bootstrap-expect not set", func(t *testing.T) {
		simulate(t, func(t *sim) {
			for _, n := range startGroup(t, 1, 1) {
				n.waitNotReadyReason("start all of its nodes with --cluster.bootstrap-expect=")
			}
		})
	})
	t.Run("too few nodes", func(t *testing.T) {
		simulate(t, func(t *sim) {
			startGroup(t, 3, 3)[0].waitNotReadyReason("2 of 3 found (n0, n1)", "peer 127.0.0.1:1 cannot be reached")
		})
	})
	t.Run("duplicate node ID", func(t *testing.T) {
		simulate(t, func(t *sim) {
			a := startNode(t, cluster.Config{NodeID: "a", BootstrapExpect: 2, Peers: []string{"127.0.0.1:1"}})
			b := startNode(t, cluster.Config{NodeID: "a", BootstrapExpect: 2, Peers: []string{a.Roster.Address()}})
			b.waitNotReadyReason("1 of 2 found", "two live nodes have the ID a")
		})
	})
	t.Run("unreachable peers", func(t *testing.T) {
		simulate(t, func(t *sim) {
			b := startNode(t, cluster.Config{NodeID: "b", BootstrapExpect: 3, Peers: []string{"127.0.0.1:1", "no-such-host.invalid:9190"}})
			b.waitNotReadyReason("1 of 3 found (b)", "peer no-such-host.invalid:9190 cannot be reached: lookup", "peer 127.0.0.1:1 cannot be reached")
		})
	})
}

func TestQuorumWarning(t *testing.T) {
	voters := func(roles ...string) (out []peers.Status) {
		for i, r := range roles {
			s := peers.Status{ID: fmt.Sprintf("n%d", i+1), Role: r, Voter: r != peers.RoleNonvoter}
			if r == "recovering" {
				s.Role, s.Recovering = peers.RoleFollower, "it was wiped"
			}
			out = append(out, s)
		}
		return out
	}
	const up, down = peers.RoleFollower, peers.RoleUnreachable
	for name, tc := range map[string]struct {
		nodes     []peers.Status
		tolerance int
		want      []string // Substrings of the warning, or nil if there is none.
	}{
		"one":                {voters(up), 0, nil},
		"three":              {voters(up, up, up, peers.RoleNonvoter), 1, nil},
		"one of three":       {voters(up, up, down), 0, []string{"2 of 3 voters are available (unavailable: n3)", "one more failure stops all writes", "remove-peer --id=n3"}},
		"one of five":        {voters(up, up, up, up, down), 1, []string{"4 of 5 voters are available (unavailable: n5): 1 more can fail"}},
		"two never removed":  {voters(up, up, up, down, down), 0, []string{"3 of 5 voters are available (unavailable: n4, n5): one more failure stops all writes", "--id=n4"}},
		"no majority":        {voters(up, up, down, down, down), 0, []string{"nothing can be written until there are 3", "deucalion recover"}},
		"one without a vote": {voters(up, up, "recovering"), 0, []string{"2 of 3 voters are available (unavailable: n3): one more failure stops all writes"}},
	} {
		q := peers.QuorumOf(tc.nodes)
		require.Equal(t, tc.tolerance, q.FailureTolerance, name)
		require.Equal(t, tc.want == nil, q.Warning() == "", name)
		for _, s := range tc.want {
			require.Contains(t, q.Warning(), s, name)
		}
	}
	require.NotContains(t, peers.QuorumOf(voters(up, up, "recovering")).Warning(), "remove-peer")
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

func TestPeersWarnsOfBrokenLinks(t *testing.T) {
	warnings := func(role, hears string) string {
		var out strings.Builder
		printClusterWarnings(&out, &api.ClusterStatus{Leader: "n1", Nodes: []peers.Status{
			{ID: "n1", Role: peers.RoleLeader, Voter: true, Alive: true},
			{ID: "n2", Role: peers.RoleFollower, Voter: true, Alive: true, Report: peers.Report{Hears: "n1"}},
			{ID: "n3", Role: role, Voter: true, Alive: true, Report: peers.Report{Hears: hears}},
		}})
		return out.String()
	}
	require.Empty(t, warnings(peers.RoleFollower, "n1"))
	require.Contains(t, warnings(peers.RoleFollower, ""), "n3 is running, but does not follow the leader n1")
	require.Contains(t, warnings(peers.RoleUnreachable, ""), "n3 seems to be running")
	require.NotContains(t, warnings(peers.RoleUnreachable, ""), "remove-peer")
}

func TestPeersDoesNotBlameTheNetworkForARestart(t *testing.T) {
	for _, role := range []string{peers.RoleFollower, peers.RoleUnreachable} {
		require.Empty(t, linkWarning(peers.Status{ID: "n2", Role: role, Alive: true, Restarting: true}, "n1"))
	}
}

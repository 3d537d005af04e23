// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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
		var out strings.Builder
		printClusterWarnings(&out, &api.ClusterStatus{Leader: "n1", Nodes: []peers.Status{
			{ID: "n2", Role: role, Voter: true, Alive: true, Restarting: true},
		}})
		require.NotContains(t, out.String(), "network")
	}
}

func TestPeersDoesNotBlameTheNetworkForAnElection(t *testing.T) {
	for leaderless, warns := range map[time.Duration]bool{100 * time.Millisecond: false, time.Minute: true} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			status, err := confirmedStatus(t.Context(), func(context.Context) (*api.ClusterStatus, error) {
				n := peers.Status{ID: "n2", Role: peers.RoleFollower, Alive: true}
				if time.Since(start) > leaderless {
					n.Hears = "n1"
				}
				return &api.ClusterStatus{Leader: "n1", Nodes: []peers.Status{n}}, nil
			})
			require.NoError(t, err)
			require.Equal(t, warns, len(findings(status)) > 0)
		})
	}
}

func TestPeersDoesNotNameADeadLeader(t *testing.T) {
	var out strings.Builder
	printClusterStatus(&out, &api.ClusterStatus{Leader: "n1", ClusterID: "c", Nodes: []peers.Status{
		{ID: "n1", Role: peers.RoleUnreachable, Voter: true},
		{ID: "n2", Role: peers.RoleFollower, Voter: true, Alive: true, Report: peers.Report{Hears: "n1"}},
		{ID: "n3", Role: peers.RoleFollower, Voter: true, Alive: true},
	}})
	require.Contains(t, out.String(), "leader unknown, cluster c")
	require.NotContains(t, out.String(), "does not follow")
}

func TestPeersShowsCatchUpProgress(t *testing.T) {
	notes := func(progress string) string {
		return peerNotes(peers.Status{Report: peers.Report{Told: map[string]json.RawMessage{"catch_up": []byte(progress)}}})
	}
	require.Equal(t, "fetching a snapshot from node n1", notes(`{"source":"n1","fetched_bytes":5}`))
	require.Equal(t, "fetching a snapshot from node n1, 1.0 GiB of 4.0 GiB (25%); the last attempt failed: disk full",
		notes(`{"source":"n1","fetched_bytes":1073741824,"fetch_bytes":4294967296,"err":"disk full"}`))
}

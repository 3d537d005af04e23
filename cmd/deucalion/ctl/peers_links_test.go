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
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

func TestPeersDoesNotBlameTheNetworkForAnElection(t *testing.T) {
	for leaderless, warns := range map[time.Duration]bool{100 * time.Millisecond: false, time.Minute: true} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			status, err := confirmedStatus(t.Context(), func(context.Context) (*api.ClusterStatus, error) {
				if time.Since(start) > leaderless {
					return &api.ClusterStatus{}, nil
				}
				return &api.ClusterStatus{Findings: []health.Finding{{Text: "n2 does not follow the leader", Transient: true}}}, nil
			})
			require.NoError(t, err)
			require.Equal(t, warns, len(status.Findings) > 0)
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
}

func TestPeersShowsCatchUpProgress(t *testing.T) {
	notes := func(progress string) string {
		return peerNotes(peers.Status{Report: peers.Report{Told: map[string]json.RawMessage{"catch_up": []byte(progress)}}})
	}
	require.Equal(t, "fetching a snapshot from node n1", notes(`{"source":"n1","fetched_bytes":5}`))
	require.Equal(t, "fetching a snapshot from node n1, 1.0 GiB of 4.0 GiB (25%); the last attempt failed: disk full",
		notes(`{"source":"n1","fetched_bytes":1073741824,"fetch_bytes":4294967296,"err":"disk full"}`))
}

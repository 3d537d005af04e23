// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/history/client"
)

func TestAwaitAgreement(t *testing.T) {
	agreed := &api.ClusterStatus{Configuration: &rollout.Status{Agreed: true}}
	straggler := &api.ClusterStatus{Configuration: &rollout.Status{Nodes: []rollout.Node{
		{ID: "n1", State: rollout.Agrees},
		{ID: "n2", State: rollout.Differs, Detail: "differs in rule_files"},
		{ID: "n3", State: rollout.Unreachable, Detail: "is unreachable"},
	}}}
	joining := &api.ClusterStatus{Configuration: agreed.Configuration, Nodes: []peers.Status{{ID: "n1", Voter: true}, {ID: "n4"}}}
	replaced := &api.ClusterStatus{Configuration: agreed.Configuration, Nodes: []peers.Status{{ID: "n3", Voter: true}}}
	replaced.Nodes[0].Recovering = "the data directory was empty"
	outdated := &api.ClusterStatus{Configuration: agreed.Configuration, FilesWarnings: []string{"a restart is pending on n2"}}
	for name, tc := range map[string]struct {
		status  *api.ClusterStatus // The response during the first 30 seconds. Then the nodes agree.
		err     error
		timeout time.Duration
		want    string // A part of the error, or "" for success.
		took    time.Duration
	}{
		"straggler follows": {straggler, nil, time.Minute, "", 30 * time.Second},
		"straggler stays":   {straggler, nil, 10 * time.Second, "no agreement after 10s: node n2 differs in rule_files; node n3 is unreachable", 10 * time.Second},
		"node is promoted":  {joining, nil, time.Minute, "", 30 * time.Second},
		"node catches up":   {joining, nil, time.Second, "after 1s: node n4 is not a voter yet; a new", time.Second},
		"node is replaced":  {replaced, nil, 0, "node n3 cannot vote yet", 0},
		"files differ":      {outdated, nil, 0, "a restart is pending on n2", 0},
		"single check":      {straggler, nil, 0, "node n2 differs", 0},
		"node restarts":     {nil, errors.New("connection refused"), time.Minute, "", 30 * time.Second},
		"node starts":       {nil, &client.StatusError{Code: http.StatusServiceUnavailable}, time.Minute, "", 30 * time.Second},
		"node stays down":   {nil, errors.New("connection refused"), time.Second, "connection refused", time.Second},
		"wrong password":    {nil, fmt.Errorf("denied: %w", &client.StatusError{Code: http.StatusUnauthorized}), time.Minute, "denied", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				_, err := awaitAgreement(t.Context(), tc.timeout, io.Discard, func(context.Context) (*api.ClusterStatus, error) {
					if time.Since(start) < 30*time.Second {
						return tc.status, tc.err
					}
					return agreed, nil
				})
				if tc.want == "" {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, tc.want)
				}
				require.Equal(t, tc.took, time.Since(start))
			})
		})
	}
}

func TestAgreementIncludesTheRespondingNode(t *testing.T) {
	ofSnapshot := &api.ClusterStatus{Nodes: []peers.Status{{ID: "n1", Voter: true}}}
	require.NoError(t, notListed(ofSnapshot, "n1"))
	require.ErrorContains(t, notListed(ofSnapshot, "n4"), "node n4 is not in its own list of members")
	require.ErrorContains(t, notListed(&api.ClusterStatus{Removed: "stop it"}, "n4"), "no longer a member")
}

func TestPeersReportsMixedVersions(t *testing.T) {
	differs := func(section string) rollout.Node {
		return rollout.Node{State: rollout.Differs, Differences: []rollout.Difference{{Name: section}}}
	}
	for third, mixed := range map[rollout.State]bool{rollout.Unreachable: true, rollout.Agrees: false, rollout.Pending: false} {
		var out strings.Builder
		nodes := []rollout.Node{differs("rule_files"), differs("scrape_configs"), {State: third}}
		printConfiguration(&out, &rollout.Status{InEffect: "abc", Nodes: nodes}, false)
		require.Equal(t, mixed, strings.Contains(out.String(), "may mix versions"), out.String())
	}
}

func TestAwaitAgreementPrintsEachNewReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var stderr strings.Builder
		_, err := awaitAgreement(t.Context(), time.Minute, &stderr, func(context.Context) (*api.ClusterStatus, error) {
			if time.Since(start) < 30*time.Second {
				return nil, errors.New("connection refused")
			}
			return &api.ClusterStatus{Configuration: &rollout.Status{Agreed: true}, FilesWarnings: []string{"a restart is pending on n2"}}, nil
		})
		require.Error(t, err)
		require.Equal(t, "Waiting: connection refused\nWaiting: a restart is pending on n2\n", stderr.String())
	})
}

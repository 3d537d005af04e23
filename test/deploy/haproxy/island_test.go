// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestBalancerWithoutMajority checks that, when no node is ready, the load balancer falls back to a
// node in island mode (degraded mode without quorum). Queries then succeed with a warning.
func TestBalancerWithoutMajority(t *testing.T) {
	t.Parallel()
	c := harness.New(t, "--cluster.island-after=5s")
	b := harness.StartBalancer(t, c.Nodes)
	cl := b.Client()
	defer cl.Close()
	query := func(warned bool) func(context.Context) error {
		return func(ctx context.Context) error {
			resp, err := cl.Get(ctx, "/api/v1/query", url.Values{"query": {"up or vector(1)"}})
			if err == nil && strings.Contains(string(resp.Body), "reached no majority since") != warned {
				err = errors.New(string(resp.Body))
			}
			return err
		}
	}
	harness.Await(t, time.Minute, "a response", query(false))
	for _, n := range c.Nodes[:2] {
		require.NoError(t, n.Kill())
	}
	harness.Await(t, time.Minute, "a response from the remaining node", query(true))
	form := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
	resp, err := cl.Do(t.Context(), http.MethodPost, "/api/v1/query", form, []byte("query=up&consistency=linearizable"))
	require.NoError(t, err)
	require.Equal(t, http.StatusServiceUnavailable, resp.Status, "the fallback must not weaken a requested level")
	_, err = cl.Get(t.Context(), "/api/v1/admin/cluster/quarantine", nil)
	require.NoError(t, err, "admin calls that need no quorum must get through")
	harness.Start(t, c)
	harness.Await(t, time.Minute, "a response from the recovered cluster", query(false))
}

// TestBalancerReachesStartingNode checks that an operator can ask a node that has never been ready
// what it is waiting for.
func TestBalancerReachesStartingNode(t *testing.T) {
	t.Parallel()
	c := harness.New(t, "--cluster.island-after=0s")
	cl := harness.StartBalancer(t, c.Nodes).Client()
	defer cl.Close()
	for _, n := range c.Nodes {
		require.NoError(t, n.Kill())
	}
	require.NoError(t, c.Nodes[2].Start())
	harness.Await(t, time.Minute, "the cluster status", func(ctx context.Context) error {
		_, err := cl.Get(ctx, "/api/v1/cluster", nil)
		return err
	})
	_, err := cl.Get(t.Context(), "/api/v1/query", url.Values{"query": {"up"}})
	require.Error(t, err, "a node that has not caught up must not answer queries")
}

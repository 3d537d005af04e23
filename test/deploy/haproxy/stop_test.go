// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// twoBackends has HAProxy's defaults, apart from the interval: it adds no header, needs three failed
// checks, and retries on no other node. It spreads the checks, so a node gets one every 2 s.
const twoBackends = `
defaults
  mode http
  option httpchk GET /-/ready
  balance roundrobin
  timeout connect 10s
  timeout client 1m
  timeout server 1m
  default-server check inter 4s
frontend all
  bind "${DEUCALION_LISTEN}"
  use_backend labels if { path /api/v1/labels }
  default_backend nodes
backend nodes
  server node1 "${DEUCALION_NODE1}"
  server node2 "${DEUCALION_NODE2}"
  server node3 "${DEUCALION_NODE3}"
backend labels
  server node1 "${DEUCALION_NODE1}"
  server node2 "${DEUCALION_NODE2}"
  server node3 "${DEUCALION_NODE3}"
`

func TestStoppingNodeServesBothBackends(t *testing.T) {
	t.Parallel()
	c := harness.New(t)
	config := filepath.Join(t.TempDir(), "haproxy.cfg")
	require.NoError(t, os.WriteFile(config, []byte(twoBackends), 0o600))
	b := harness.LaunchBalancer(t, config, c.Nodes)
	harness.WaitReady(t, b.Server)
	cl := b.Client()
	defer cl.Close()
	node := c.Followers(harness.Leader(t, c))[0]

	// Each backend gets one request per node, so that the round robin reaches all of them.
	send := func() {
		for _, path := range []string{"/api/v1/query", "/api/v1/labels"} {
			for range c.Nodes {
				resp, err := cl.Get(t.Context(), path, url.Values{"query": {"1"}})
				require.NoError(t, err)
				require.NoError(t, resp.Err(), path)
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	for start := time.Now(); time.Since(start) < 10*time.Second; { // The node sees several checks.
		send()
	}
	log := stopWhile(t, node, send)
	send()
	require.Contains(t, log, "The load balancers have stopped sending requests")
}

// The client has the address of HAProxy, so only the User-Agent of the checks tells them apart.
func TestDirectClientDoesNotHoldStoppingNode(t *testing.T) {
	t.Parallel()
	c := harness.New(t)
	harness.StartBalancer(t, c.Nodes)
	node := c.Followers(harness.Leader(t, c))[0]
	cl := node.Client()
	defer cl.Close()
	log := stopWhile(t, node, func() {
		_, _ = cl.Get(t.Context(), "/api/v1/query", url.Values{"query": {"1"}}) // The last ones fail.
		time.Sleep(100 * time.Millisecond)
	})
	require.NotContains(t, log, "the time limit is reached")
}

// stopWhile stops node, repeats send until it has exited, and returns its log.
func stopWhile(t *testing.T, node *local.Server, send func()) string {
	t.Helper()
	require.NoError(t, node.Process().Signal(syscall.SIGTERM))
	for deadline := time.Now().Add(2 * time.Minute); node.Running(); {
		require.True(t, time.Now().Before(deadline), "the node has not exited")
		send()
	}
	log, err := os.ReadFile(node.Log)
	require.NoError(t, err)
	return string(log)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const dir = "../../../deploy/compose"

// fault is a failure to inject into a node under load.
type fault struct {
	name         string
	leader       bool // Whether the fault hits the leader rather than a follower.
	inject, undo func(*local.Server) error
	// notice is how long the node takes to find out that it is not ready, if it keeps responding.
	notice time.Duration
}

// ejectLimit is how long the load balancer may take to stop sending requests to a failed node.
const ejectLimit = 2 * time.Second

// testFault injects f and recovers from it. Clients of the load balancer must see no errors. The
// load balancer must mark the node as down in time, and as up once it is ready again.
func testFault(t *testing.T, b *harness.Balancer, c *local.Cluster, f fault, written *ledger.Ledger) {
	t.Helper()
	leader := harness.Leader(t, c)
	victim := leader
	if !f.leader {
		victim = c.Followers(leader)[0]
	}
	i := slices.Index(c.Nodes, victim)
	w := harness.StartWorkload(t, b.Server, written)
	w.Await(t, 20)
	var failing sync.WaitGroup
	defer failing.Wait()
	var err error
	begin := time.Now()
	// Run concurrently, because a shutdown may be slow and the node must get no new requests once
	// it starts.
	failing.Go(func() { err = f.inject(victim) })
	b.Await(t, i, "DOWN", "NOLB")
	out := time.Since(begin)
	b.Await(t, i, "DOWN")
	failing.Wait()
	require.NoError(t, err)
	t.Logf("ejected after %s", out.Round(time.Millisecond))
	w.Await(t, 20)
	require.NoError(t, f.undo(victim))
	b.Await(t, i, "UP")
	w.Await(t, 20)
	w.Stop(t)
	require.LessOrEqual(t, out, f.notice+ejectLimit, "time until the node got no new requests")
}

// TestBalancer kills, pauses and stops one node at a time under load. It does not run in parallel,
// because it measures time.
func TestBalancer(t *testing.T) {
	c := harness.New(t)
	b := harness.StartBalancer(t, c.Nodes)
	s := harness.StartSender(t, b)
	written := ledger.New("balanced")
	start := func(n *local.Server) error { return n.Start() }
	for _, f := range []fault{
		{name: "follower killed", inject: (*local.Server).Kill, undo: start},
		{name: "leader killed", leader: true, inject: (*local.Server).Kill, undo: start},
		{name: "follower paused", inject: (*local.Server).Pause, undo: (*local.Server).Resume},
		{name: "leader paused", leader: true, inject: (*local.Server).Pause, undo: (*local.Server).Resume},
		{name: "leader stopped", leader: true, inject: (*local.Server).Stop, undo: start},
	} {
		t.Run(f.name, func(t *testing.T) { testFault(t, b, c, f, written) })
	}
	s.Finish(t, c)
	harness.CheckSamples(t, written, harness.Clients(t, c.Nodes))
	cl := client.New("http://" + b.Monitoring)
	defer cl.Close()
	resp, err := cl.Get(t.Context(), "/metrics", nil)
	require.NoError(t, err)
	require.Contains(t, string(resp.Body), `haproxy_server_status{proxy="nodes",server="node1",state="UP"} 1`)
}

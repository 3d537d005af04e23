// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"encoding/csv"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/freeport"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const dir = "../../../deploy/compose"

// balancer is HAProxy with the configuration of deploy/compose.
type balancer struct {
	*local.Server
	monitoring string // Address that serves /stats and /metrics.
}

// startBalancer starts the locally installed HAProxy in front of three nodes.
func startBalancer(t *testing.T, nodes []*local.Server) *balancer {
	t.Helper()
	return startBalancerWith(t, filepath.Join(dir, "haproxy.cfg"), nodes)
}

// startBalancerWith is like startBalancer, but uses the given configuration file.
func startBalancerWith(t *testing.T, file string, nodes []*local.Server) *balancer {
	t.Helper()
	b := launchBalancer(t, file, nodes)
	harness.WaitReady(t, b.Server)
	return b
}

// launchBalancer starts HAProxy with additional environment variables, and does not wait for it.
func launchBalancer(t *testing.T, file string, nodes []*local.Server, env ...string) *balancer {
	t.Helper()
	bin, err := exec.LookPath("haproxy")
	if err != nil {
		t.Skip("haproxy is not installed; run test/tools/scripts/debian-haproxy.sh")
	}
	var ports freeport.Ports
	port, err := ports.Take()
	require.NoError(t, err)
	b := &balancer{monitoring: fmt.Sprintf("127.0.0.1:%d", port)}
	work := t.TempDir()
	b.Server, err = local.NewProgram(bin, work, &ports, func(string) []string {
		return []string{"-db", "-f", file}
	})
	require.NoError(t, err)
	env = append(env, "DEUCALION_LISTEN="+b.Addr, "DEUCALION_MONITORING="+b.monitoring)
	for i, n := range nodes {
		env = append(env, fmt.Sprintf("DEUCALION_NODE%d=%s", i+1, n.Addr))
	}
	check := exec.CommandContext(t.Context(), bin, "-c", "-f", file)
	check.Env = append(os.Environ(), env...)
	out, err := check.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NotContains(t, string(out), "WARNING")
	t.Cleanup(func() {
		if err := b.Kill(); err != nil {
			t.Error(err)
		}
		ports.Release()
		if log, err := os.ReadFile(b.Log); err == nil && t.Failed() {
			t.Logf("end of the log of haproxy:\n%s", log[max(0, len(log)-4000):])
		}
	})
	require.NoError(t, b.Start(env...))
	return b
}

// status returns HAProxy's status for a node: UP, DOWN, or a transitional state.
func (b *balancer) status(ctx context.Context, node int) (string, error) {
	cl := client.New("http://" + b.monitoring)
	defer cl.Close()
	resp, err := cl.Get(ctx, "/stats;csv", nil)
	if err != nil {
		return "", err
	}
	rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(string(resp.Body), "# "))).ReadAll()
	if err != nil {
		return "", err
	}
	column := slices.Index(rows[0], "status")
	for _, row := range rows[1:] {
		if row[0] == "nodes" && row[1] == fmt.Sprintf("node%d", node+1) {
			return row[column], nil
		}
	}
	return "", fmt.Errorf("no node%d in %s", node+1, resp.Body)
}

func (b *balancer) await(t *testing.T, node int, want string) {
	t.Helper()
	harness.Await(t, time.Minute, fmt.Sprintf("node%d to be %s", node+1, want), func(ctx context.Context) error {
		got, err := b.status(ctx, node)
		if err == nil && got != want {
			err = fmt.Errorf("status is %s", got)
		}
		return err
	})
}

// fault is a failure to inject into a node under load.
type fault struct {
	name         string
	leader       bool // Whether the fault hits the leader rather than a follower.
	inject, undo func(*local.Server) error
	// notice is how long the node takes to find out that it is not ready, if it keeps responding.
	notice time.Duration
	// refuses is set if the node refuses connections before it is marked as down. HAProxy then keeps
	// trying it, and aborts the requests that are connecting to it at the moment of the marking.
	refuses bool
}

// ejectLimit is how long the load balancer may take to mark a failed node as down. An overloaded
// machine can exceed the limit, so the best of ejectTries attempts counts.
const (
	ejectLimit = 2 * time.Second
	ejectTries = 3
)

// testFault injects f and recovers from it. Clients of the load balancer must see no errors,
// except as described at fault.refuses. The load balancer must mark the node as down in time, and as
// up once it is ready again.
func (b *balancer) testFault(t *testing.T, c *local.Cluster, f fault, written *atomic.Int64) {
	t.Helper()
	out, limit := b.injectOnce(t, c, f, written), f.notice+ejectLimit
	for try := 1; out > limit && try < ejectTries; try++ {
		out = min(out, b.injectOnce(t, c, f, written))
	}
	require.LessOrEqual(t, out, limit)
}

// injectOnce runs one attempt of testFault, and returns how long the load balancer took to mark the
// node as down.
func (b *balancer) injectOnce(t *testing.T, c *local.Cluster, f fault, written *atomic.Int64) (out time.Duration) {
	t.Helper()
	leader := harness.Leader(t, c)
	victim := leader
	if !f.leader {
		victim = c.Followers(leader)[0]
	}
	i := slices.Index(c.Nodes, victim)
	w := startWorkload(t, b.Server, written)
	w.await(t, 20)
	var failing sync.WaitGroup
	defer failing.Wait()
	var err error
	var injected time.Time
	begin := time.Now()
	// Run concurrently, because a shutdown may be slow and the node must be marked as down when it
	// starts.
	failing.Go(func() {
		err = f.inject(victim)
		injected = time.Now()
	})
	b.await(t, i, "DOWN")
	out = time.Since(begin)
	failing.Wait()
	require.NoError(t, err)
	t.Logf("marked as down after %s", out.Round(time.Millisecond))
	w.await(t, 20)
	if f.refuses {
		w.allowDisconnect(injected, begin.Add(out))
	}
	require.NoError(t, f.undo(victim))
	b.await(t, i, "UP")
	w.await(t, 20)
	w.stop(t)
	t.Logf("slowest client request: %s", time.Duration(w.slowest.Load()).Round(time.Millisecond))
	return out
}

// TestBalancer kills, pauses and stops one node at a time under load.
func TestBalancer(t *testing.T) {
	c := harness.New(t)
	b := startBalancer(t, c.Nodes)
	s := startSender(t, b)
	var written atomic.Int64
	for i := range c.Nodes {
		b.await(t, i, "UP")
	}
	start := func(n *local.Server) error { return n.Start() }
	for _, f := range []fault{
		{name: "follower killed", refuses: true, inject: (*local.Server).Kill, undo: start},
		{name: "leader killed", leader: true, refuses: true, inject: (*local.Server).Kill, undo: start},
		{name: "follower paused", inject: (*local.Server).Pause, undo: (*local.Server).Resume},
		{name: "leader paused", leader: true, inject: (*local.Server).Pause, undo: (*local.Server).Resume},
		{name: "leader stopped", leader: true, inject: (*local.Server).Stop, undo: start},
	} {
		t.Run(f.name, func(t *testing.T) { b.testFault(t, c, f, &written) })
	}
	s.finish(t, c)
	requireWritten(t, c, written.Load())
	cl := client.New("http://" + b.monitoring)
	defer cl.Close()
	resp, err := cl.Get(t.Context(), "/metrics", nil)
	require.NoError(t, err)
	require.Contains(t, string(resp.Body), `haproxy_server_status{proxy="nodes",server="node1",state="UP"} 1`)
}

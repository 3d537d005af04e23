// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"encoding/csv"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// PrepareHAProxy returns the installed HAProxy with a configuration file, and does not start it.
func PrepareHAProxy(t *testing.T, config string) *local.Server {
	t.Helper()
	return PrepareProgram(t, Installed(t, "haproxy"), func(string) []string { return []string{"-db", "-f", config} })
}

// Balancer is HAProxy in front of a cluster.
type Balancer struct {
	*local.Server
	Monitoring string // The address that serves /stats and /metrics.
}

// StartBalancer starts the load balancer of deploy/compose, and waits until all nodes are up.
func StartBalancer(t *testing.T, nodes []*local.Server) *Balancer {
	t.Helper()
	root, err := framework.Root()
	require.NoError(t, err)
	b := LaunchBalancer(t, filepath.Join(root, "deploy/compose/haproxy.cfg"), nodes)
	WaitReady(t, b.Server)
	for i := range nodes {
		b.Await(t, i, "UP")
	}
	return b
}

// LaunchBalancer starts a load balancer with a configuration file and additional environment
// variables, and does not wait for it. A single node takes all three places in the configuration.
func LaunchBalancer(t *testing.T, config string, nodes []*local.Server, env ...string) *Balancer {
	t.Helper()
	b := &Balancer{Monitoring: FreeAddress(t), Server: PrepareHAProxy(t, config)}
	env = append(env, "DEUCALION_LISTEN="+b.Addr, "DEUCALION_MONITORING="+b.Monitoring)
	for i := range 3 {
		env = append(env, fmt.Sprintf("DEUCALION_NODE%d=%s", i+1, nodes[i%len(nodes)].Addr))
	}
	check := exec.CommandContext(t.Context(), Installed(t, "haproxy"), "-c", "-f", config)
	check.Env = append(os.Environ(), env...)
	out, err := check.CombinedOutput()
	require.NoError(t, err, "%s", out)
	for line := range strings.Lines(string(out)) {
		if !strings.Contains(line, "nameserver") { // The machine may be offline.
			require.NotContains(t, line, "WARNING")
		}
	}
	require.NoError(t, b.Start(env...))
	return b
}

// status returns HAProxy's status for a node: UP, DOWN, or a transitional state.
func (b *Balancer) status(ctx context.Context, node int) (string, error) {
	cl := client.New("http://" + b.Monitoring)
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

// Await waits until the node with the given index has one of the wanted statuses: UP, DOWN, or NOLB,
// in which it finishes its requests but gets no new ones.
func (b *Balancer) Await(t *testing.T, node int, want ...string) {
	t.Helper()
	Await(t, time.Minute, fmt.Sprintf("node%d to be %s", node+1, want), func(ctx context.Context) error {
		got, err := b.status(ctx, node)
		if err == nil && !slices.Contains(want, got) {
			err = fmt.Errorf("status is %s", got)
		}
		return err
	})
}

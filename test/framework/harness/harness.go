// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package harness contains the helpers shared by tests that run real processes. It builds the
// binary once per run, and starts clusters and stock Prometheus servers that are shut down when the
// test finishes. It prints their logs if the test fails, and fails the test if a log contains a
// panic or a data race. Package local manages the processes themselves.
package harness

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// readyTimeout limits every wait for a server to become ready.
const readyTimeout = 60 * time.Second

// New starts a three-node cluster with the given flags and waits until all nodes are ready. The
// cluster is shut down when the test finishes.
func New(t testing.TB, flags ...string) *local.Cluster {
	t.Helper()
	c := Prepare(t, local.ClusterOptions{Flags: flags})
	Start(t, c)
	return c
}

// Prepare creates a cluster without starting it. The cluster is shut down when the test finishes.
// o.Bin defaults to the binary built by Main, and o.Dir to a temporary directory.
func Prepare(t testing.TB, o local.ClusterOptions) *local.Cluster {
	t.Helper()
	if o.Bin == "" {
		o.Bin = os.Getenv("DEUCALION_BIN")
		require.NotEmpty(t, o.Bin, "the package's TestMain must call harness.Main")
	}
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	c, err := local.NewCluster(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		for _, n := range c.Nodes {
			InspectLog(t, n.Name, n.Log)
		}
	})
	return c
}

// Start starts the nodes of c that are not running and waits until all nodes are ready.
func Start(t testing.TB, c *local.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	require.NoError(t, c.Start(ctx))
}

// Upgrade stops n if it is running, starts it with this tree's binary and additional flags, and
// waits until it is ready.
func Upgrade(t testing.TB, n *local.Server, flags ...string) {
	t.Helper()
	require.NoError(t, n.Stop())
	n.SetBinary(os.Getenv("DEUCALION_BIN"))
	n.AddFlags(flags...)
	require.NoError(t, n.Start())
	WaitReady(t, n)
}

// Leader waits until all running nodes agree on a leader, and returns it.
func Leader(t testing.TB, c *local.Cluster) *local.Server {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	leader, err := c.Leader(ctx)
	require.NoError(t, err)
	return leader
}

// Stock starts a stock Prometheus and waits until it is ready. It is shut down when the test
// finishes.
func Stock(t testing.TB, o local.StockOptions) *local.Stock {
	t.Helper()
	s := PrepareStock(t, o)
	require.NoError(t, s.Start())
	WaitReady(t, s.Server)
	return s
}

// PrepareStock is like Stock, but does not start the server.
func PrepareStock(t testing.TB, o local.StockOptions) *local.Stock {
	t.Helper()
	if o.Dir == "" {
		o.Dir = filepath.Join(t.TempDir(), "stock")
	}
	s, err := local.NewStock(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		InspectLog(t, s.Name, s.Log)
	})
	return s
}

// WaitReady waits until s is ready.
func WaitReady(t testing.TB, s *local.Server) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	require.NoError(t, s.WaitReady(ctx))
}

// Await polls f until it returns nil. After the timeout, it fails the test with f's last error.
func Await(t testing.TB, timeout time.Duration, what string, f func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	require.NoError(t, local.Poll(ctx, f), "waiting for %s", what)
}

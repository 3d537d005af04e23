// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// The readiness probe of the Helm chart.
const (
	probePeriod   = time.Second
	probeTimeout  = time.Second
	probeFailures = 2
)

// tcpBalancer works like a Kubernetes Service: it gives each new connection to the next ready node,
// and never touches an open one.
type tcpBalancer struct {
	node     func(index int) *local.Server
	failures [3]atomic.Int64 // Consecutive failed probes per node.
	turn     atomic.Int64
	wg       sync.WaitGroup
}

// startTCPBalancer returns the address that it listens on. node returns a node's current server.
func startTCPBalancer(t *testing.T, node func(index int) *local.Server) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	b := &tcpBalancer{node: node}
	for node := range b.failures {
		b.wg.Go(func() { b.probe(t.Context(), node) })
	}
	b.wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			b.wg.Go(func() { b.forward(t.Context(), conn) })
		}
	})
	t.Cleanup(func() {
		require.NoError(t, listener.Close())
		b.wg.Wait()
	})
	return listener.Addr().String()
}

func (b *tcpBalancer) probe(ctx context.Context, node int) {
	every(ctx, probePeriod, func() {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		cl := b.node(node).Client()
		defer cl.Close()
		if _, err := cl.Get(ctx, "/-/ready", nil); err != nil {
			b.failures[node].Add(1)
			return
		}
		b.failures[node].Store(0)
	})
}

func (b *tcpBalancer) forward(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	var ready []int
	for node := range b.failures {
		if b.failures[node].Load() < probeFailures {
			ready = append(ready, node)
		}
	}
	if len(ready) == 0 {
		return
	}
	node := ready[int(b.turn.Add(1))%len(ready)]
	upstream, err := new(net.Dialer).DialContext(ctx, "tcp", b.node(node).Addr)
	if err != nil {
		return
	}
	defer upstream.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pipe := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // However one side ends, both are closed.
		cancel()
	}
	b.wg.Go(func() { pipe(upstream, conn) })
	b.wg.Go(func() { pipe(conn, upstream) })
	<-ctx.Done()
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// serveAt starts a fake node.
func serveAt(t *testing.T, nodes *fakeNodes, addr string) *httptest.Server {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", addr)
	require.NoError(t, err)
	s := &httptest.Server{Listener: listener, Config: &http.Server{Handler: nodes, ReadHeaderTimeout: time.Minute}}
	s.Start()
	t.Cleanup(s.Close)
	return s
}

// awaitAllBackends waits until a request through each backend of HAProxy succeeds.
func awaitAllBackends(t *testing.T, nodes *fakeNodes, b *harness.Balancer) {
	t.Helper()
	cl := b.Client()
	defer cl.Close()
	harness.Await(t, 30*time.Second, "queries and admin calls", func(ctx context.Context) error {
		for _, path := range []string{"/api/v1/query", "/api/v1/admin/tsdb/snapshots"} {
			if _, err := cl.Get(ctx, path, nil); err != nil {
				return err
			}
		}
		return nil
	})
	nodes.noQuorum.Store(true)
	b.Await(t, 0, "DOWN")
	harness.Await(t, 30*time.Second, "the fallback", func(ctx context.Context) error {
		_, err := cl.Get(ctx, "/api/v1/query", nil)
		return err
	})
	nodes.noQuorum.Store(false)
	b.Await(t, 0, "UP")
}

func TestHAProxyAddresses(t *testing.T) {
	dns := startNameServer(t, createNetwork(t, 1))
	_, port, err := net.SplitHostPort(harness.FreeAddress(t))
	require.NoError(t, err)
	at := func(host string) string { return net.JoinHostPort(host, port) }
	nodes := &fakeNodes{}
	names := []string{at("node1.test"), at("node2.test"), at("node3.test")}
	// Without hold times, one failed resolution has the effect of one that fails for weeks.
	impatient := []string{
		"timeout resolve 5s", "timeout resolve 10ms",
		"timeout retry 5s", "timeout retry 10ms\nhold nx 1ms\nhold timeout 1ms\nhold other 1ms",
	}
	awaitQueries := func(t *testing.T) {
		t.Helper()
		want := dns.queries.Load() + 100
		harness.Await(t, time.Minute, "DNS queries", func(context.Context) error {
			if got := dns.queries.Load(); got < want {
				return fmt.Errorf("%d of %d", got, want)
			}
			return nil
		})
	}

	t.Run("follows a name and keeps its last address", func(t *testing.T) {
		b := startHAProxy(t, proxyOptions{nodes: names, edits: impatient, wrapper: dns.wrapper(t, "")})
		old := serveAt(t, nodes, at("127.0.0.11"))
		dns.set("node1.test", "127.0.0.11")
		awaitAllBackends(t, nodes, b)

		old.Close()
		b.Await(t, 0, "DOWN")
		serveAt(t, nodes, at("127.0.0.12"))
		dns.set("node1.test", "127.0.0.12")
		b.Await(t, 0, "UP")
		awaitAllBackends(t, nodes, b)

		dns.silent.Store(true)
		awaitQueries(t)
		dns.silent.Store(false)
		dns.set("node1.test")
		awaitQueries(t)
		b.Await(t, 0, "UP")
		awaitAllBackends(t, nodes, b)
	})

	const hosts = "127.0.0.13 node1.test\n"
	t.Run("keeps a name from the hosts file", func(t *testing.T) {
		serveAt(t, nodes, at("127.0.0.13"))
		b := startHAProxy(t, proxyOptions{nodes: names, edits: impatient, wrapper: dns.wrapper(t, hosts)})
		awaitQueries(t)
		b.Await(t, 0, "UP")
		awaitAllBackends(t, nodes, b)
	})

	// The C library would ask localhost for a missing name, so all names are in the hosts file.
	known := []string{names[0], names[0], at("127.0.0.13")}
	t.Run("empty resolv.conf", func(t *testing.T) {
		serveAt(t, nodes, at("127.0.0.13"))
		etc := withEtc(t, map[string]string{"hosts": hosts, "resolv.conf": ""})
		awaitAllBackends(t, nodes, startHAProxy(t, proxyOptions{nodes: known, edits: impatient, wrapper: etc}))
	})
	t.Run("no resolv.conf", func(t *testing.T) {
		serveAt(t, nodes, at("127.0.0.13"))
		etc := withEtc(t, map[string]string{"hosts": hosts})
		awaitAllBackends(t, nodes, startHAProxy(t, proxyOptions{nodes: known, env: []string{"DEUCALION_NO_DNS=1"}, wrapper: etc}))
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestTwoCrashesFailNoQuery sends queries while HAProxy still takes both crashed nodes for ready.
// The last node holds the earlier queries, so it is the busiest one. The test does not run in
// parallel, because it depends on the order in which the checks fail.
func TestTwoCrashesFailNoQuery(t *testing.T) {
	// HAProxy checks less often with TLS.
	t.Run("plain", func(t *testing.T) { testTwoCrashes(t, nil) })
	t.Run("TLS", func(t *testing.T) { testTwoCrashes(t, initSecrets(t)) })
}

// Two crashes can cost a query all its retries, because HAProxy tries each crashed node twice.
func TestHAProxyRepeatsFailedAttempt(t *testing.T) {
	var crashes atomic.Int64
	nodes := &fakeNodes{serve: func(http.ResponseWriter, *http.Request) {
		if crashes.Add(1) <= 4 {
			panic(http.ErrAbortHandler)
		}
	}}
	cl := startHAProxy(t, proxyOptions{nodes: nodes.start(t)}).Client()
	defer cl.Close()
	_, err := cl.Get(t.Context(), "/api/v1/query", nil)
	require.NoError(t, err)
}

// The call stays on its node, as on a frozen one, until HAProxy marks that node as down. HAProxy 2.6
// then retries the call. Version 3.0 refuses its stream, after which gRPC retries it.
func TestShardRetriesCallOnFailedNode(t *testing.T) {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP1(true) // For the checks.

	var froze atomic.Bool
	var servers []*local.Server
	for range 3 {
		node := new(fakeNodes)
		node.serve = func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if !froze.Swap(true) {
				node.noQuorum.Store(true)
				<-r.Context().Done()
				return
			}
			w.Header().Set("Content-Type", "application/grpc")
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
			_, _ = w.Write(make([]byte, 5)) // An empty message.
			_ = http.NewResponseController(w).Flush()
		}
		s := httptest.NewUnstartedServer(node)
		s.Config.Protocols = &protocols
		s.Start()
		t.Cleanup(s.Close)
		servers = append(servers, &local.Server{Addr: s.Listener.Addr().String()})
	}
	b := harness.LaunchBalancer(t, "../../../deploy/sharding/haproxy.cfg", servers)
	awaitListening(t, b.Addr)
	conn, err := grpc.NewClient(b.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.Invoke(t.Context(), "/thanos.Store/LabelNames", new(emptypb.Empty), new(emptypb.Empty)))
}

func testTwoCrashes(t *testing.T, secrets *secrets) {
	c := harness.Prepare(t, local.ClusterOptions{})
	if secrets != nil {
		secrets.secureNodes(t, c)
	}
	harness.Start(t, c)
	o := proxyOptions{secrets: secrets}
	for _, n := range c.Nodes {
		o.nodes = append(o.nodes, n.Addr)
	}
	b := startHAProxy(t, o)
	cl := b.Client()
	defer cl.Close()
	for name, victims := range map[string]func(leader *local.Server) []*local.Server{
		"both followers": c.Followers,
		"leader and follower": func(leader *local.Server) []*local.Server {
			return []*local.Server{leader, c.Followers(leader)[0]}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, n := range victims(harness.Leader(t, c)) {
				require.NoError(t, n.Kill())
			}
			var queries sync.WaitGroup
			for range 10 {
				queries.Go(func() {
					resp, err := cl.Get(t.Context(), "/api/v1/query", url.Values{"query": {"vector(1)"}})
					if assert.NoError(t, err) {
						assert.NoError(t, resp.Err())
					}
				})
				time.Sleep(10 * time.Millisecond)
			}
			queries.Wait()
		})
		harness.Start(t, c)
		for i := range c.Nodes {
			b.Await(t, i, "UP")
		}
	}
}

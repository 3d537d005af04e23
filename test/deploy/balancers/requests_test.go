// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// fakeNodes answers the health checks of any number of nodes, and passes other requests to serve.
type fakeNodes struct {
	prefix   string
	serve    http.HandlerFunc
	noQuorum atomic.Bool
	calls    atomic.Int64 // Requests other than health checks.
}

func (f *fakeNodes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case !strings.HasPrefix(r.URL.Path, f.prefix):
		http.NotFound(w, r)
	case r.URL.Path == f.prefix+"/-/ready" && f.noQuorum.Load():
		http.Error(w, "This node serves local reads.", http.StatusServiceUnavailable)
	case r.URL.Path == f.prefix+"/-/ready", r.URL.Path == f.prefix+"/-/healthy":
		fmt.Fprint(w, "Deucalion Server is Ready.")
	default:
		f.calls.Add(1)
		if f.serve != nil {
			f.serve(w, r)
		}
	}
}

// start returns the addresses of three nodes.
func (f *fakeNodes) start(t *testing.T) (addrs []string) {
	for range 3 {
		s := httptest.NewServer(f)
		t.Cleanup(s.Close)
		addrs = append(addrs, s.Listener.Addr().String())
	}
	return addrs
}

// refuse responds as a node does if another node may succeed.
func refuse(w http.ResponseWriter, r *http.Request) {
	status := http.StatusServiceUnavailable
	if r.Header.Get("X-Deucalion-Retry-Status") == "502" {
		w.Header().Set("X-Deucalion-Status", "503")
		status = http.StatusBadGateway
	}
	http.Error(w, "no leader", status)
}

// timeOut responds as a node does to a query that has exceeded its timeout.
func timeOut(w http.ResponseWriter, r *http.Request) {
	status := http.StatusServiceUnavailable
	if r.Header.Get("X-Deucalion-Retry-Status") == "503" {
		w.Header().Set("X-Deucalion-Status", "503")
		status = http.StatusGatewayTimeout
	}
	http.Error(w, "query timed out", status)
}

// throughBoth runs test with HAProxy and with nginx in front of three fake nodes. Both files get
// the same edits, where they have the text.
func throughBoth(t *testing.T, serve http.HandlerFunc, test func(*testing.T, *fakeNodes, *client.Client), edits ...string) {
	t.Helper()
	for _, file := range []string{"haproxy.cfg", "nginx.conf"} {
		t.Run(file, func(t *testing.T) {
			nodes := &fakeNodes{serve: serve}
			o := proxyOptions{nodes: nodes.start(t)}
			for i := 0; i < len(edits); i += 2 {
				if bytes.Contains(shipped(t, file), []byte(edits[i])) {
					o.edits = append(o.edits, edits[i:i+2]...)
				}
			}
			var cl *client.Client
			if file == "nginx.conf" {
				cl = startNginx(t, o).Client()
			} else {
				cl = startHAProxy(t, o).Client()
			}
			defer cl.Close()
			test(t, nodes, cl)
		})
	}
}

func TestRetries(t *testing.T) {
	var failures atomic.Int64 // The number of requests that are yet to fail.
	serve := func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch {
		case failures.Add(-1) < 0:
			_, _ = w.Write(body)
		case r.URL.RawQuery == "refuse":
			refuse(w, r)
		case r.URL.RawQuery == "crash":
			panic(http.ErrAbortHandler)
		default:
			timeOut(w, r)
		}
	}
	throughBoth(t, serve, func(t *testing.T, nodes *fakeNodes, cl *client.Client) {
		for _, c := range []struct {
			request  string
			failures int64
			status   int
			body     string
			retried  bool
		}{
			{"GET /api/v1/rules?refuse", 1, 200, "payload", true},
			{"POST /api/v1/query_range?refuse", 1, 200, "payload", true},
			{"POST /api/v1/query?crash", 1, 200, "payload", true},
			{"POST /api/v1/write?refuse", 1, 200, "payload", true},
			{"POST /api/v1/otlp/v1/metrics?crash", 1, 200, "payload", true},
			{"POST /api/v1/query?refuse", 100, 503, "no leader", true},
			{"POST /api/v1/query?timeout", 1, 503, "query timed out", false},
			{"POST /-/reload?refuse", 1, 503, "no leader", false},
			{"POST /-/quit?crash", 1, 502, "", false},
			{"POST /api/v1/admin/tsdb/snapshot?refuse", 1, 503, "no leader", false},
			{"POST /api/v1/admin/tsdb/snapshot?crash", 1, 502, "", false},
			{"GET /api/v1/admin/tsdb/export?crash", 1, 502, "", false},
		} {
			failures.Store(c.failures)
			nodes.calls.Store(0)
			cl.Close() // On a reused connection, HAProxy disconnects instead of responding with 502.
			method, path, _ := strings.Cut(c.request, " ")
			resp, err := cl.Do(t.Context(), method, path, nil, []byte("payload"))
			require.NoError(t, err, c.request)
			require.Equal(t, c.status, resp.Status, c.request)
			require.Contains(t, string(resp.Body), c.body, c.request)
			require.Equal(t, c.retried, nodes.calls.Load() > 1, c.request)
			require.Empty(t, resp.Header.Get("X-Deucalion-Status"), c.request)
		}
	})
}

func TestAbandonedRequestEnds(t *testing.T) {
	started, ended := make(chan struct{}, 10), make(chan bool, 10)
	serve := func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery != "slow" {
			return
		}
		started <- struct{}{}
		select {
		case <-r.Context().Done():
			ended <- true
		case <-time.After(20 * time.Second):
			ended <- false
		}
	}
	throughBoth(t, serve, func(t *testing.T, nodes *fakeNodes, cl *client.Client) {
		for _, path := range []string{"/api/v1/query", "/api/v1/admin/tsdb/export"} {
			nodes.calls.Store(0)
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				<-started
				cancel()
			}()
			_, err := cl.Do(ctx, http.MethodPost, path+"?slow", nil, nil)
			require.ErrorIs(t, err, context.Canceled)
			require.True(t, <-ended, "%s ran on", path)
			_, err = cl.Get(t.Context(), path, nil)
			require.NoError(t, err)
			require.EqualValues(t, 2, nodes.calls.Load(), "%s was repeated", path)
		}
	})
}

// A sender drops its samples after a 4xx status, so a stalled or broken write must not get one.
func TestInterruptedWriteIsRetryable(t *testing.T) {
	serve := func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery != "crash" {
			_, _ = io.Copy(io.Discard, r.Body)
		}
		panic(http.ErrAbortHandler)
	}
	const head = "POST /api/v1/write%s HTTP/1.1\r\nHost: metrics\r\nContent-Length: 8000000\r\n"
	throughBoth(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for name, sent := range map[string]string{
			"stall in the header":   fmt.Sprintf(head, ""),
			"stall early in a body": fmt.Sprintf(head, "") + "\r\nx",
			"stall late in a body":  fmt.Sprintf(head, "") + "\r\n" + strings.Repeat("x", 1e6),
			"crash during a body":   fmt.Sprintf(head, "?crash") + "\r\n" + strings.Repeat("x", 8e6),
			"crash in stalled body": fmt.Sprintf(head, "?crash") + "\r\n" + strings.Repeat("x", 1e6),
		} {
			conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.TrimPrefix(cl.URL, "http://"))
			require.NoError(t, err)
			require.NoError(t, conn.SetDeadline(time.Now().Add(30*time.Second)))
			_, _ = io.WriteString(conn, sent) // The balancer may disconnect first.
			status, err := bufio.NewReader(conn).ReadString('\n')
			require.NotErrorIs(t, err, os.ErrDeadlineExceeded, name)
			require.Regexp(t, `^(HTTP/1.1 5|$)`, status, name)
			require.NoError(t, conn.Close())
		}
	},
		"http-request 30s", "http-request 300ms", "http-request 2m", "http-request 300ms", "server 130s", "server 300ms",
		"client_body_timeout 130s;", "client_body_timeout 300ms; client_header_timeout 300ms;")
}

func TestLargeRequests(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	}
	throughBoth(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for path, size := range map[string]int{
			"/api/v1/write":             32 << 20,
			"/api/v1/admin/tsdb/import": 100 << 20,
			"/api/v1/query?query=" + strings.Repeat("x", 60_000): 0,
		} {
			resp, err := cl.Do(t.Context(), http.MethodPost, path, nil, make([]byte, size))
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(size), string(resp.Body))
		}
	})
}

func TestStreamedResponse(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "first")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
	throughBoth(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, cl.URL+"/api/v1/notifications/live", nil)
		require.NoError(t, err)
		resp, err := cl.HTTP.Do(req)
		require.NoError(t, err)
		defer resp.Body.Close()
		line, err := bufio.NewReader(resp.Body).ReadString('\n')
		require.NoError(t, err)
		require.Equal(t, "first\n", line)
	})
}

func TestForwardedRequest(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "http://", r.Host, r.RequestURI, " from ", r.Header.Get("X-Forwarded-For"))
	}
	throughBoth(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for _, path := range []string{"/config/v1/rules/a%2Fb/c%20d?x=%26", "/api/v1/admin/tsdb/snapshot"} {
			resp, err := cl.Do(t.Context(), http.MethodPost, path, nil, nil)
			require.NoError(t, err)
			require.Equal(t, cl.URL+path+" from 127.0.0.1", string(resp.Body))
		}
	})
}

func TestFallbackWithoutQuorum(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Get("X-Deucalion-Fallback"), "/", r.Header.Get("X-Deucalion-Consistency"))
	}
	throughBoth(t, serve, func(t *testing.T, nodes *fakeNodes, cl *client.Client) {
		// No query may fail while the balancer switches.
		await := func(cl *client.Client, want string) {
			harness.Await(t, 30*time.Second, want, func(context.Context) error {
				resp, err := cl.Get(t.Context(), "/api/v1/query", nil)
				require.NoError(t, err)
				if string(resp.Body) != want {
					return fmt.Errorf("got %s", resp.Body)
				}
				return nil
			})
		}
		await(cl, "/")
		nodes.noQuorum.Store(true)
		await(cl, "island/local")
		await(cl.At(client.Linearizable), "island/linearizable")
		nodes.noQuorum.Store(false)
		await(cl, "/")
	})
}

// TestNginxOptions makes the edits that the comments in the file describe.
func TestNginxOptions(t *testing.T) {
	nodes := &fakeNodes{prefix: "/prometheus"}
	node := httptest.NewTLSServer(nodes)
	defer node.Close()
	dir := t.TempDir()
	key, err := x509.MarshalPKCS8PrivateKey(node.TLS.Certificates[0].PrivateKey)
	require.NoError(t, err)
	for name, block := range map[string]*pem.Block{
		"ca.pem":       {Type: "CERTIFICATE", Bytes: node.Certificate().Raw},
		"node.pem":     {Type: "CERTIFICATE", Bytes: node.Certificate().Raw},
		"node-key.pem": {Type: "PRIVATE KEY", Bytes: key},
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600))
	}
	addr := node.Listener.Addr().String()
	for name, want := range map[string]int{node.Certificate().DNSNames[0]: http.StatusOK, "other": http.StatusBadGateway} {
		s := startNginx(t, proxyOptions{nodes: []string{addr, addr, addr}, edits: []string{
			";\n\n    # The path", " ssl;\n\n    # The path",
			`_prefix "";`, "_prefix /prometheus;",
			"_scheme http;", "_scheme https;",
			"#ssl_", "ssl_", "#proxy_ssl_", "proxy_ssl_",
			"/etc/nginx/deucalion", dir,
			"name deucalion;", "name " + name + ";",
		}})
		cl := &client.Client{URL: "https://" + s.Addr, HTTP: node.Client()}
		resp, err := cl.Do(t.Context(), http.MethodGet, "/prometheus/api/v1/query", http.Header{}, nil)
		require.NoError(t, err)
		require.Equal(t, want, resp.Status, name)
	}
}

// The kernel of a frozen node still accepts connections, so only a missing response reveals it.
func TestNginxAvoidsFrozenNode(t *testing.T) {
	frozen, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer frozen.Close()
	addrs := new(fakeNodes).start(t)
	addrs[0] = frozen.Addr().String()
	cl := startNginx(t, proxyOptions{nodes: addrs}).Client()
	defer cl.Close()
	cl.HTTP.Timeout = clientTimeout
	for range 3 * len(addrs) {
		_, err := cl.Get(t.Context(), "/api/v1/query", nil)
		require.NoError(t, err)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// fakeNodes answers the health checks of any number of nodes, and passes other requests to serve.
type fakeNodes struct {
	behind   string // The name of the proxy.
	prefix   string
	serve    http.HandlerFunc
	noQuorum atomic.Bool
	checks   atomic.Int64 // Health checks that have passed.
	calls    atomic.Int64 // Requests other than health checks.
}

func (f *fakeNodes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case !strings.HasPrefix(r.URL.Path, f.prefix):
		http.NotFound(w, r)
	case r.URL.Path == f.prefix+"/-/ready" && f.noQuorum.Load():
		http.Error(w, "This node serves local reads.", http.StatusServiceUnavailable)
	case r.URL.Path == f.prefix+"/-/ready", r.URL.Path == f.prefix+"/-/healthy":
		f.checks.Add(1)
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

// startWithTLS is like start for nodes with a certificate.
func (f *fakeNodes) startWithTLS(t *testing.T, s *secrets) []string {
	return []string{s.startFakeNode(t, f), s.startFakeNode(t, f), s.startFakeNode(t, f)}
}

// awaitChecks waits until the nodes have passed a number of health checks.
func (f *fakeNodes) awaitChecks(t *testing.T, want int64) {
	t.Helper()
	harness.Await(t, time.Minute, "health checks", func(context.Context) error {
		got := f.checks.Load()
		if got < want {
			return fmt.Errorf("%d of %d", got, want)
		}
		return nil
	})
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

// throughAll runs test with each proxy in front of three fake nodes, with TLS on both sides.
// All files get the same edits, where they have the text.
func throughAll(t *testing.T, serve http.HandlerFunc, test func(*testing.T, *fakeNodes, *client.Client), edits ...string) {
	t.Helper()
	secrets := initSecrets(t)
	for _, p := range proxies() {
		t.Run(p.name, func(t *testing.T) {
			nodes := &fakeNodes{serve: serve, behind: p.name}
			o := proxyOptions{nodes: nodes.startWithTLS(t, secrets), secrets: secrets}
			for i := 0; i < len(edits); i += 2 {
				if bytes.Contains(shipped(t, p.file), []byte(edits[i])) {
					o.edits = append(o.edits, edits[i:i+2]...)
				}
			}
			cl := p.start(t, o).Client()
			defer cl.Close()
			test(t, nodes, cl)
		})
	}
}

// dial opens a connection to the server of cl, for requests that an HTTP client would not send.
func dial(t *testing.T, cl *client.Client) *tls.Conn {
	t.Helper()
	dialer := tls.Dialer{Config: cl.HTTP.Transport.(*http.Transport).TLSClientConfig}
	conn, err := dialer.DialContext(t.Context(), "tcp", strings.TrimPrefix(cl.URL, "https://"))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() }) // It fails if the server has disconnected.
	require.NoError(t, conn.SetDeadline(time.Now().Add(30*time.Second)))
	return conn.(*tls.Conn)
}

func TestRetries(t *testing.T) {
	var failures atomic.Int64 // The number of requests that are yet to fail.
	serve := func(w http.ResponseWriter, r *http.Request) {
		// A balancer may move a form into the URL.
		switch {
		case r.ParseForm() != nil, failures.Add(-1) < 0:
			fmt.Fprint(w, r.Form.Get("data"))
		case r.Form.Has("refuse"):
			refuse(w, r)
		case r.Form.Has("crash"):
			panic(http.ErrAbortHandler)
		default:
			timeOut(w, r)
		}
	}
	type outcome struct {
		status  int
		body    string
		retried bool
	}
	served, crashed := outcome{200, "pay load", true}, outcome{502, "", false}
	refused := outcome{503, "no leader", false}
	throughAll(t, serve, func(t *testing.T, nodes *fakeNodes, cl *client.Client) {
		refusedWrite, crashedWrite, refusedByAll := served, served, outcome{503, "no leader", true}
		if nodes.behind == caddy.name || nodes.behind == traefik.name {
			refusedWrite, crashedWrite = refused, crashed
		}
		if nodes.behind == traefik.name {
			refusedByAll.status = http.StatusBadGateway
		}
		for _, c := range []struct {
			request  string
			failures int64
			outcome
		}{
			{"GET /api/v1/rules?refuse&data=pay+load", 1, served},
			{"POST /api/v1/query_range?refuse", 1, served},
			{"POST /api/v1/query?crash", 1, served},
			{"POST /api/v1/write?refuse", 1, refusedWrite},
			{"POST /api/v1/import/prometheus?refuse", 1, refusedWrite},
			{"POST /api/v1/otlp/v1/metrics?crash", 1, crashedWrite},
			{"POST /api/v1/query?refuse", 100, refusedByAll},
			{"POST /api/v1/query?timeout", 1, outcome{503, "query timed out", false}},
			{"POST /-/reload?refuse", 1, refused},
			{"POST /-/quit?crash", 1, crashed},
			{"POST /api/v1/admin/tsdb/snapshot?refuse", 1, refused},
			{"POST /api/v1/admin/tsdb/snapshot?crash", 1, crashed},
			{"GET /api/v1/admin/tsdb/export?crash", 1, crashed},
		} {
			// A Go proxy repeats a GET request if it has reused the connection to the node.
			failures.Store(0)
			for range 3 {
				_, err := cl.Get(t.Context(), "/api/v1/admin/tsdb/snapshots", nil)
				require.NoError(t, err)
			}
			failures.Store(c.failures)
			nodes.calls.Store(0)
			cl.Close() // On a reused connection, HAProxy disconnects instead of responding with 502.
			method, path, _ := strings.Cut(c.request, " ")
			var form []byte
			if method == http.MethodPost {
				form = []byte("data=pay+load")
			}
			resp, err := cl.Do(t.Context(), method, path, formHeader, form)
			require.NoError(t, err, c.request)
			require.Equal(t, c.status, resp.Status, "%s: %s", c.request, resp.Body)
			require.Contains(t, string(resp.Body), c.body, c.request)
			require.Equal(t, c.retried, nodes.calls.Load() > 1, c.request)
			if c.status != http.StatusBadGateway {
				require.Empty(t, resp.Header.Get("X-Deucalion-Status"), c.request)
			}
		}
	})
}

var formHeader = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}

// Caddy moves some forms into the URL, which must not change them.
func TestFormArrivesUnchanged(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm() // An error leaves values out.
		fmt.Fprint(w, r.Form.Encode())
	}
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for _, c := range []struct{ url, form string }{
			{"", "query=" + url.QueryEscape(`sum(up{job=~"ä|#?&=;%"}) + 1`) + "&time=1.5"},
			{"query=second&timeout=5s", "query=first&match%5B%5D=a&match%5B%5D=b&empty="},
			{"", "query=a==b&query=(1)!=2*3"},
			{"", `query=sum by (job) (up{job="a"}) # as curl sends it`},
			{"", "query={http.request.method}"},
			{"query={http.request.method}", "time=1"},
			{"", "query=" + strings.Repeat("x", 99_000)},
			{"", "query=" + strings.Repeat("x", 2_000_000)},
		} {
			want, err := url.ParseQuery(c.form + "&" + c.url)
			require.NoError(t, err)
			resp, err := cl.Do(t.Context(), http.MethodPost, "/api/v1/query?"+c.url, formHeader, []byte(c.form))
			require.NoError(t, err)
			require.Equal(t, want.Encode(), string(resp.Body))
		}
	})
}

// Any part of a text import that ends with a line is valid too. So a node must never get a part as
// if it were the whole, whether a retry lacks the beginning or the client has not sent the end.
func TestPartOfWriteIsNoSuccess(t *testing.T) {
	const line = "metric 1\n"
	var crash atomic.Bool
	var stored atomic.Int64
	serve := func(_ http.ResponseWriter, r *http.Request) {
		if crash.Swap(false) {
			_, _ = io.CopyN(io.Discard, r.Body, 100)
			panic(http.ErrAbortHandler)
		}
		n, err := io.Copy(io.Discard, r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		stored.Store(n)
	}
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for _, lines := range []int{100, 1_000_000} {
			text := strings.Repeat(line, lines)
			for _, c := range []struct {
				crash bool
				end   io.Reader
			}{{false, http.NoBody}, {true, http.NoBody}, {false, iotest.ErrReader(io.ErrClosedPipe)}} {
				crash.Store(c.crash)
				stored.Store(0)
				body := io.MultiReader(strings.NewReader(text), c.end) // Its length is unknown.
				req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, cl.URL+"/api/v1/import/prometheus", body)
				require.NoError(t, err)
				resp, err := cl.HTTP.Do(req)
				if err == nil {
					require.NoError(t, resp.Body.Close())
				}
				if err == nil && resp.StatusCode == http.StatusOK {
					require.EqualValues(t, len(text), stored.Load())
					continue
				}
				require.True(t, c.crash || c.end != http.NoBody, "a complete write has failed")
				require.Zero(t, stored.Load())
			}
		}
	})
}

// A client that closes its side of the connection still reads the response, but a proxy written in
// Go takes it for gone, and may send the default status 200. Caddy 2.11.2 does, with any file.
func TestHalfClosedWriteIsNoSuccess(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		refuse(w, r)
	}
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for _, path := range []string{"write", "import/prometheus", "otlp/v1/metrics"} {
			for _, body := range []string{"whole", "part"} {
				conn := dial(t, cl)
				_, err := fmt.Fprintf(conn, "POST /api/v1/%s HTTP/1.1\r\nHost: metrics\r\nContent-Length: 5\r\n\r\n%s", path, body)
				require.NoError(t, err)
				require.NoError(t, conn.CloseWrite())
				status, _ := bufio.NewReader(conn).ReadString('\n') // The balancer may disconnect instead.
				assert.NotContains(t, status, " 20", "%s of %s", body, path)
			}
		}
	})
}

// Traefik's retry middleware has had a race that gave a refusal the status 200.
func TestRefusalIsNoSuccess(t *testing.T) {
	throughAll(t, refuse, func(t *testing.T, nodes *fakeNodes, cl *client.Client) {
		for _, noQuorum := range []bool{false, true} {
			nodes.noQuorum.Store(noQuorum)
			if nodes.behind != nginx.name { // It has no periodic checks.
				nodes.awaitChecks(t, nodes.checks.Load()+12)
			}
			var clients sync.WaitGroup
			for range 50 {
				clients.Go(func() {
					for _, path := range []string{"query", "write", "import/prometheus"} {
						resp, err := cl.Post(t.Context(), "/api/v1/"+path, url.Values{"query": {"up"}})
						assert.Error(t, err, "%s, no quorum %t: %+v", path, noQuorum, resp)
					}
				})
			}
			clients.Wait()
		}
	})
}

// If Traefik flushes a response that it is about to retry, the client gets status 200.
func TestSlowRefusalIsNoSuccess(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "2")
		w.WriteHeader(http.StatusBadGateway)
		_ = http.NewResponseController(w).Flush()
		select {
		case <-r.Context().Done():
		case <-time.After(200 * time.Millisecond):
			fmt.Fprint(w, "no")
		}
	}
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		resp, err := cl.Do(t.Context(), http.MethodGet, "/api/v1/query", nil, nil)
		require.NoError(t, err)
		require.GreaterOrEqual(t, resp.Status, http.StatusInternalServerError)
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
	throughAll(t, serve, func(t *testing.T, nodes *fakeNodes, cl *client.Client) {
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

// A sender drops its samples after a 4xx status, and an OTLP sender also after status 500. So a
// stalled or broken write must get neither.
func TestInterruptedWriteIsRetryable(t *testing.T) {
	serve := func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery != "crash" {
			_, _ = io.Copy(io.Discard, r.Body)
		}
		panic(http.ErrAbortHandler)
	}
	const head = "POST /api/v1/write%s HTTP/1.1\r\nHost: metrics\r\nContent-Length: 8000000\r\n"
	throughAll(t, serve, func(t *testing.T, nodes *fakeNodes, cl *client.Client) {
		for name, sent := range map[string]string{
			"stall in the header":   fmt.Sprintf(head, ""),
			"stall early in a body": fmt.Sprintf(head, "") + "\r\nx",
			"stall late in a body":  fmt.Sprintf(head, "") + "\r\n" + strings.Repeat("x", 1e6),
			"crash during a body":   fmt.Sprintf(head, "?crash") + "\r\n" + strings.Repeat("x", 8e6),
			"crash in stalled body": fmt.Sprintf(head, "?crash") + "\r\n" + strings.Repeat("x", 1e6),
		} {
			// Caddy and Traefik leave it to the client to end a stall.
			if strings.Contains(name, "stall") && (nodes.behind == caddy.name || nodes.behind == traefik.name) {
				continue
			}
			conn := dial(t, cl)
			_, _ = io.WriteString(conn, sent) // The balancer may disconnect first.
			status, err := bufio.NewReader(conn).ReadString('\n')
			require.NotErrorIs(t, err, os.ErrDeadlineExceeded, name)
			require.Regexp(t, `^(HTTP/1.1 50[234]|$)`, status, name)
		}
	},
		"http-request 30s", "http-request 300ms", "http-request 2m", "http-request 300ms",
		"server 130s", "server 300ms", "client 130s", "client 300ms",
		"client_body_timeout 130s;", "client_body_timeout 300ms; client_header_timeout 300ms;")
}

func TestLargeRequests(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	}
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for path, size := range map[string]int{
			"/api/v1/write":             32 << 20,
			"/api/v1/admin/tsdb/import": 100 << 20,
		} {
			resp, err := cl.Do(t.Context(), http.MethodPost, path, nil, make([]byte, size))
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(size), string(resp.Body))
		}
	})
}

// Grafana asks for label values with GET, and puts all selected values into the URL.
func TestLongURL(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, len(r.FormValue("match[]"))) }
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for _, path := range []string{"/api/v1/label/pod/values", "/api/v1/query"} {
			for _, request := range []func(context.Context, string, url.Values) (*client.Response, error){cl.Get, cl.Post} {
				resp, err := request(t.Context(), path+"?match[]="+strings.Repeat("x", 100_000), nil)
				require.NoError(t, err)
				require.Equal(t, "100000", string(resp.Body))
			}
		}
	})
}

// A node closes its connections when it stops or crashes, also just as a request arrives on one.
func TestClosedConnectionIsRetryable(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil { // HTTP/2.
			w.Header().Set("Connection", "close")
			return
		}
		fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
		_ = conn.Close()
	}
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		var clients sync.WaitGroup
		for _, path := range slices.Repeat([]string{"write", "otlp/v1/metrics", "query"}, 4) {
			clients.Go(func() {
				for range 50 {
					resp, err := cl.Do(t.Context(), http.MethodPost, "/api/v1/"+path, formHeader, []byte("query=up"))
					if err == nil && resp.Err() != nil {
						assert.Contains(t, retryableStatuses, resp.Status, path)
					}
				}
			})
		}
		clients.Wait()
	})
}

func TestStreamedResponse(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "first")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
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
		fmt.Fprint(w, "https://", r.Host, r.RequestURI, " from ", r.Header.Get("X-Forwarded-For"))
	}
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		for _, path := range []string{"/config/v1/rules/a%2Fb/c%20d?x=%26", "/api/v1/admin/tsdb/snapshot"} {
			resp, err := cl.Do(t.Context(), http.MethodPost, path, nil, nil)
			require.NoError(t, err)
			require.Equal(t, cl.URL+path+" from 127.0.0.1", string(resp.Body))
		}
	})
}

func TestFallbackWithoutQuorum(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		fallback, level := r.Header.Get("X-Deucalion-Fallback"), r.Header.Get("X-Deucalion-Consistency")
		if strings.HasPrefix(r.Header.Get("X-Deucalion-Server"), "fallback:") { // It stands for both headers.
			fallback, level = "island", cmp.Or(level, "local")
		}
		fmt.Fprint(w, fallback, "/", level)
	}
	throughAll(t, serve, func(t *testing.T, nodes *fakeNodes, cl *client.Client) {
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

// TestPathPrefix makes the edits that the comments in the files describe. It uses no TLS, as the
// files do when they are shipped.
func TestPathPrefix(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "http://", r.Host) }
	for _, p := range proxies() {
		nodes := &fakeNodes{prefix: "/prometheus", serve: serve}
		o := proxyOptions{nodes: nodes.start(t), prefix: nodes.prefix}
		switch p.name {
		case haproxy.name:
			o.env = []string{"DEUCALION_PREFIX=/prometheus"}
		case nginx.name:
			o.edits = []string{`_prefix "";`, "_prefix /prometheus;"}
		default:
			o.edits = []string{"/-/", "/prometheus/-/"}
		}
		cl := p.start(t, o).Client()
		defer cl.Close()
		if p.name != nginx.name { // It has no periodic checks.
			nodes.awaitChecks(t, 30)
		}
		for _, path := range []string{"query", "write", "admin/tsdb/snapshot"} {
			resp, err := cl.Post(t.Context(), "/prometheus/api/v1/"+path, url.Values{"query": {"up"}})
			require.NoError(t, err, p.name)
			require.Equal(t, cl.URL, string(resp.Body), p.name)
		}
		require.Positive(t, nodes.checks.Load(), p.name)
	}
}

// A server with the certificate of another CA must not get the passwords.
func TestNodesAreVerified(t *testing.T) {
	nodes := new(fakeNodes)
	o := proxyOptions{nodes: nodes.startWithTLS(t, initSecrets(t)), secrets: initSecrets(t)}
	for _, p := range proxies() {
		cl := p.start(t, o).Client()
		defer cl.Close()
		for _, path := range []string{"query", "write", "admin/tsdb/snapshot"} {
			_, err := cl.Post(t.Context(), "/api/v1/"+path, nil)
			require.Error(t, err, p.name)
		}
		require.Zero(t, nodes.calls.Load(), p.name)
	}
}

func TestNginxVerifiesName(t *testing.T) {
	secrets := initSecrets(t)
	o := proxyOptions{nodes: new(fakeNodes).startWithTLS(t, secrets), secrets: secrets, edits: []string{"name deucalion;", "name other;"}}
	cl := startNginx(t, o).Client()
	defer cl.Close()
	resp, err := cl.Do(t.Context(), http.MethodGet, "/api/v1/query", nil, nil)
	require.NoError(t, err)
	require.Equal(t, http.StatusBadGateway, resp.Status)
}

// HAProxy's socket for single attempts is open to all programs on its machine.
func TestHAProxySocketLendsNoCertificate(t *testing.T) {
	secrets := initSecrets(t)
	for variable, file := range map[string]string{
		"DEUCALION_LISTEN_CLIENT_CA": "operator/ca.pem",
		"DEUCALION_NODE_CLIENT_CERT": balancerHost + "/haproxy/listen.pem",
	} {
		nodes := new(fakeNodes)
		b := startHAProxy(t, proxyOptions{nodes: nodes.startWithTLS(t, secrets), secrets: secrets, env: []string{variable + "=" + secrets.path(file)}})
		pair, err := tls.LoadX509KeyPair(secrets.path("n1.test/node.pem"), secrets.path("n1.test/node-key.pem"))
		require.NoError(t, err)
		b.TLS = &tls.Config{RootCAs: secrets.tls.RootCAs, Certificates: []tls.Certificate{pair}}
		cl := b.Client()
		defer cl.Close()
		_, err = cl.Get(t.Context(), "/api/v1/query", nil)
		require.NoError(t, err, variable)

		// HAProxy pads the name to the size of a socket address.
		name := "@deucalion-" + b.Monitoring
		name += strings.Repeat("\x00", 108-len(name))
		conn, err := new(net.Dialer).DialContext(t.Context(), "unix", name)
		require.NoError(t, err)
		defer conn.Close()
		_, err = fmt.Fprint(conn, "GET /api/v1/query HTTP/1.0\r\n\r\n")
		require.NoError(t, err)
		response, _ := io.ReadAll(conn) // HAProxy may reset the connection.
		require.Empty(t, string(response), variable)
		require.EqualValues(t, 1, nodes.calls.Load(), variable)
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

// A node that is loading its data passes /-/healthy, but must not keep dashboards from the survivor.
func TestFallbackPassesStartingNodes(t *testing.T) {
	starting := httptest.NewServer(http.HandlerFunc(serveStarting))
	defer starting.Close()
	addr := starting.Listener.Addr().String()
	for _, p := range caddyAndTraefik() {
		t.Run(p.name, func(t *testing.T) {
			survivor := new(fakeNodes)
			survivor.noQuorum.Store(true)
			cl := p.start(t, proxyOptions{nodes: []string{addr, addr, survivor.start(t)[0]}}).Client()
			defer cl.Close()
			survivor.awaitChecks(t, 6)
			failures := func(panels int) int64 {
				var failed atomic.Int64
				var dashboard sync.WaitGroup
				for range panels {
					dashboard.Go(func() {
						for range 10 {
							if _, err := cl.Post(t.Context(), "/api/v1/query", url.Values{"query": {"up"}}); err != nil {
								failed.Add(1)
							}
						}
					})
				}
				dashboard.Wait()
				return failed.Load()
			}
			require.Zero(t, failures(1))
			failed := failures(30)
			t.Logf("%d of 300 queries have failed", failed)
			// Traefik takes the nodes in turn, so concurrent queries can miss the survivor every time.
			if p.name != traefik.name {
				require.Zero(t, failed)
			}
		})
	}
}

func TestOutageIsNoSuccess(t *testing.T) {
	for name, serve := range map[string]http.HandlerFunc{
		"crashing": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"failing":  refuse,
		"starting": serveStarting,
	} {
		node := httptest.NewServer(serve)
		defer node.Close()
		addr := node.Listener.Addr().String()
		for _, p := range caddyAndTraefik() {
			t.Run(p.name+" with "+name+" nodes", func(t *testing.T) {
				cl := p.start(t, proxyOptions{nodes: []string{addr, addr, addr}}).Client()
				defer cl.Close()
				for _, path := range []string{"query", "write", "admin/tsdb/snapshot", "query"} {
					resp, err := cl.Do(t.Context(), http.MethodPost, "/api/v1/"+path, formHeader, []byte("query=up"))
					require.NoError(t, err)
					assert.GreaterOrEqual(t, resp.Status, http.StatusInternalServerError, path)
				}
			})
		}
	}
}

// serveStarting responds as a node does while it loads its data.
func serveStarting(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/-/healthy" {
		refuse(w, r)
	}
}

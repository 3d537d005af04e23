// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// fakeNode replaces the network, so that the tests run in simulated time.
type fakeNode struct {
	fault    string
	cluster  string
	requests atomic.Int32 // Without probes.
}

func (n *fakeNode) RoundTrip(r *http.Request) (*http.Response, error) {
	probe := strings.HasSuffix(r.URL.Path, "/-/ready")
	var body []byte
	if !probe {
		n.requests.Add(1)
	}
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	resp := &http.Response{
		Request: r, StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}},
		Body: io.NopCloser(strings.NewReader(fmt.Sprintf(`{"data":"%s %s"}`, r.URL, body))),
	}
	resp.Header.Set(clusterHeader, n.cluster)
	switch {
	case n.fault == "lags" && probe:
		time.Sleep(probeTimeout / 2)
	case n.fault == "down":
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	case n.fault == "frozen", n.fault == "freezes" && n.requests.Load() > 0:
		<-r.Context().Done()
		return nil, r.Context().Err()
	case n.fault == "unready" && probe, n.fault == "unavailable" && !probe:
		resp.StatusCode = http.StatusServiceUnavailable
	case n.fault == "starting":
		resp.StatusCode = http.StatusServiceUnavailable
		resp.Header.Set("X-Deucalion-Starting", "{}")
	case probe:
	case n.fault == "stops":
		resp.StatusCode = http.StatusServiceUnavailable
		resp.Header.Set("X-Prometheus-Stopping", "true")
	case n.fault == "forbidden":
		resp.StatusCode = http.StatusForbidden
	case n.fault == "unauthorized":
		resp.StatusCode = http.StatusUnauthorized
	case n.fault == "old":
		resp.StatusCode, resp.Header = http.StatusNotFound, nil
		resp.Body = io.NopCloser(strings.NewReader("404 page not found\n"))
	case n.fault == "missing":
		resp.StatusCode = http.StatusNotFound
		resp.Body = io.NopCloser(strings.NewReader(`{"error":"no such ID"}`))
	case n.fault == "crashes":
		return nil, io.EOF
	case n.fault == "truncates":
		resp.Body = io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))
	case n.fault == "stalls":
		out, in := io.Pipe()
		context.AfterFunc(r.Context(), func() { in.CloseWithError(context.Canceled) })
		resp.Body, resp.Header = out, nil
	case n.fault == "slow":
		time.Sleep(5 * hangTimeout)
	}
	if n.fault == "stalls" && probe && n.requests.Load() > 0 {
		<-r.Context().Done()
	}
	return resp, r.Context().Err()
}

func fakeCluster(t *testing.T, faults string) (context.Context, *Server, []*fakeNode) {
	urls, err := ParseURLs("http://me:hunter2@a/p/,http://me:hunter2@b")
	require.NoError(t, err)
	s, err := Connect(ConnectOptions{URL: urls[0], Fallbacks: urls[1:]})
	require.NoError(t, err)
	var nodes []*fakeNode
	for i, fault := range strings.Fields(faults) {
		nodes = append(nodes, &fakeNode{fault: fault})
		s.Client.Transport.(*failover).nodes[i].Client.Transport = nodes[i]
	}
	return t.Context(), s, nodes
}

func TestFailover(t *testing.T) {
	const a, b, unknown = "http://a/p/", "http://b/", "may have taken effect"
	const neither = "http://a/p/: no response to the readiness check\n  http://b: dial: connection refused; check that"
	for faults, want := range map[string]struct{ read, change string }{
		"ok ok":            {a, a},
		"slow ok":          {a, a},
		"down ok":          {b, b},
		"frozen ok":        {b, b},
		"unready ok":       {b, b},
		"starting unready": {b, b},
		"unauthorized ok":  {b, b},
		"old ok":           {b, b},
		"missing ok":       {"no such ID", "no such ID"},
		"stops ok":         {b, b},
		"frozen unready":   {b, b},
		"freezes ok":       {b, unknown},
		"crashes ok":       {b, unknown},
		"truncates ok":     {b, unknown},
		"unavailable ok":   {b, "remove_peer returned"},
		"forbidden ok":     {"required role", "required role"},
		"frozen down":      {neither, neither},
	} {
		for path, want := range map[string]string{"api/query": want.read, "api/backfill": want.read, "api/remove_peer": want.change} {
			synctest.Test(t, func(t *testing.T) {
				ctx, s, nodes := fakeCluster(t, faults)
				got, err := PostForm[string](ctx, s.Endpoint, path, url.Values{"k": {"v"}})
				if want != a && want != b {
					require.ErrorContains(t, s.Explain(err), want, faults)
					require.NotContains(t, err.Error(), "hunter2")
					require.Zero(t, nodes[1].requests.Load(), faults)
					return
				}
				require.NoError(t, err, faults)
				require.Equal(t, want+path+" k=v", *got, faults)

				got, err = Get[string](ctx, s.Endpoint, "next", url.Values{"k": {"v"}})
				require.NoError(t, err, faults)
				require.Equal(t, want+"next?k=v ", *got, faults)
				require.True(t, want == a || nodes[0].requests.Load() <= 1, "%s: returned to the failed node", faults)
			})
		}
	}
}

func TestRetriesDoNotRepeatWarnings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, s, _ := fakeCluster(t, "stops stops")
		warnings := 0
		s.Client.Transport.(*failover).warn = func(error) { warnings++ }
		for range 10 {
			_, err := Get[string](ctx, s.Endpoint, "api/query", nil)
			require.Error(t, err)
		}
		require.Contains(t, []int{1, 2}, warnings, "at most one warning per node")
	})
}

func TestRemedyWithoutAddress(t *testing.T) {
	s, err := Connect(ConnectOptions{URL: &url.URL{Host: "localhost:9090"}, Defaulted: true})
	require.NoError(t, err)
	s.Client.Transport = &fakeNode{fault: "down"}
	_, err = Get[string](t.Context(), s.Endpoint, "api/query", nil)
	require.ErrorContains(t, s.Explain(err), "source operator/env")
}

func TestNoFailoverToAnotherCluster(t *testing.T) {
	// Each node is given as FAULT:CLUSTER. The result is the address that imports, or the error.
	for nodes, want := range map[string]string{
		"ok:x ok:y":           "http://a/",
		"crashes:x ok:y":      "belongs to cluster y instead of x",
		"crashes:x ok:y ok:x": "http://c/",
		"unready:x ok:y":      "http://a/",
		"lags:x ok:y":         "several clusters",
		"down:x ok:y ok:x":    "several clusters",
		"down:x ok:x ok:x":    "http://b/",
		"crashes: ok:x":       "http://b/",
	} {
		synctest.Test(t, func(t *testing.T) {
			specs := strings.Fields(nodes)
			urls, err := ParseURLs("http://a,http://b,http://c")
			require.NoError(t, err)
			s, err := Connect(ConnectOptions{URL: urls[0], Fallbacks: urls[1:len(specs)]})
			require.NoError(t, err)
			foreign := &fakeNode{}
			for i, spec := range specs {
				node := &fakeNode{}
				if node.fault, node.cluster, _ = strings.Cut(spec, ":"); node.cluster == "y" {
					foreign = node
				}
				s.Client.Transport.(*failover).nodes[i].Client.Transport = node
			}
			ctx := t.Context()
			var got string
			retrier := Retrier{Logger: slog.New(slog.DiscardHandler)}
			err = retrier.Do(ctx, func() error {
				response, err := PostForm[string](ctx, s.Endpoint, "import", nil)
				if err == nil {
					got = *response
				}
				return err
			})
			require.Contains(t, fmt.Sprint(got, err), want, nodes)
			require.Zero(t, foreign.requests.Load(), nodes)
			time.Sleep(probeTimeout) // Let the canceled probes end.
		})
	}
}

func TestUnknownRouteReachesCaller(t *testing.T) {
	for _, faults := range []string{"old old", "old down"} {
		ctx, s, _ := fakeCluster(t, faults)
		resp, err := Do(ctx, s.Endpoint, http.MethodGet, "new", nil, nil)
		require.NoError(t, err, faults)
		require.ErrorContains(t, s.Explain(ResponseError(resp)), "older than this command", faults)
		require.NoError(t, resp.Body.Close())
	}
}

func TestRetriedTransferMovesToNextNode(t *testing.T) {
	for _, fault := range []string{"freezes", "crashes", "stalls", "stops", "unavailable"} {
		synctest.Test(t, func(t *testing.T) {
			ctx, s, _ := fakeCluster(t, fault+" ok")
			var got []byte
			retrier := Retrier{Logger: slog.New(slog.DiscardHandler)}
			require.NoError(t, retrier.Do(ctx, func() error {
				stream := io.MultiReader(strings.NewReader("block"))
				resp, err := Do(ctx, s.Endpoint, http.MethodPost, "import", nil, stream)
				if err != nil {
					return err
				}
				defer resp.Body.Close()
				if resp.StatusCode != http.StatusOK {
					return ResponseError(resp)
				}
				got, err = io.ReadAll(resp.Body)
				return err
			}), fault)
			require.Contains(t, string(got), "http://b/import block", fault)
		})
	}
}

func TestParseURLs(t *testing.T) {
	for text, want := range map[string]string{
		"a:1, b,https://[::1]:2":         "[//a:1 //b https://[::1]:2]",
		"a/p,b/p":                        "[//a/p //b/p]",
		"http://a/p,q":                   "[http://a/p,q]",
		"me:1,hunter@a":                  "[//me:1,hunter@a]",
		"http://me:x,y@a, http://me:z@b": "[http://me:x,y@a http://me:z@b]",
		"a,,b":                           "address 2: the URL is empty",
		"me:hunter@a,b":                  "start each address with",
		"me:hunter@a,me:hunter@b":        "start each address with",
	} {
		urls, err := ParseURLs(text)
		require.Contains(t, fmt.Sprint(urls, err), want)
		require.NotContains(t, fmt.Sprint(err), "hunter")
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/targets"
	"github.com/deucaliondb/deucalion/cluster"
)

// fakePeers adds peers with scripted handlers to a node. A peer with a nil handler is unreachable.
type fakePeers struct {
	*node
	others map[string]http.HandlerFunc
}

func (c fakePeers) Members() []cluster.Member {
	out := c.node.Members()
	for id := range c.others {
		out = append(out, cluster.Member{ID: id})
	}
	return out
}

func (c fakePeers) AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	h, other := c.others[id]
	switch {
	case !other:
		return c.node.AskPeer(ctx, id, method, uri, header, body)
	case h == nil:
		return nil, errors.New("no route to host")
	}
	w := httptest.NewRecorder()
	h(w, httptest.NewRequestWithContext(ctx, method, uri, body))
	return w.Result(), nil
}

func newInstanceWithPeers(t *testing.T, others map[string]http.HandlerFunc) *instance {
	return newInstance(t, func(c *api.Config) { c.Cluster = clusterOf(fakePeers{c.Cluster.Node.(*node), others}) })
}

// respondWith returns a handler that responds to each path with the given JSON data.
func respondWith(texts map[string]string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		text, ok := texts[r.URL.Path]
		if !ok {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", targets.FrameContentType)
		var frames targets.FrameWriter
		frames.WriteHeader(http.StatusOK)
		_, _ = io.WriteString(&frames, `{"status":"success","data":`+text+`}`)
		_ = frames.Send(w)
		_ = frames.Send(w) // Ends the stream.
	}
}

const someTarget = `{"discoveredLabels":{"__address__":"a<b:1"},"labels":{"job":"j"},"scrapePool":"j","scrapeUrl":"http://URL/metrics",
	"globalUrl":"http://h:1/metrics","lastError":"","lastScrape":"2026-01-02T03:04:05.678Z","lastScrapeDuration":0.5,"health":"up",
	"scrapeInterval":"15s","scrapeTimeout":"10s"}`

func TestTargetsOfAllNodes(t *testing.T) {
	i := newInstanceWithPeers(t, map[string]http.HandlerFunc{
		"b": respondWith(map[string]string{"/api/v1/targets": `{"activeTargets":[` + someTarget + `],
			"droppedTargets":[{"discoveredLabels":{"x":"1"},"scrapePool":"j"}],"droppedTargetCounts":{"j":3,"k":0}}`}),
		"c": respondWith(map[string]string{"/api/v1/targets": `{"activeTargets":[],"droppedTargets":[{"discoveredLabels":{"x":"2"},"scrapePool":"j"}],"droppedTargetCounts":{"j":4}}`}),
		"d": nil,
		"e": respondWith(nil),
	})
	got := i.get("/api/v1/targets?state=any")
	require.Equal(t, http.StatusOK, got.code, got.text)
	var want map[string]any
	require.NoError(t, json.Unmarshal([]byte(someTarget), &want))
	want["node"] = "b"
	body := got.json(t)
	data := body["data"].(map[string]any)
	require.Equal(t, []any{want}, data["activeTargets"])
	require.Len(t, data["droppedTargets"], 2)
	require.Equal(t, map[string]any{"j": 7.0, "k": 0.0}, data["droppedTargetCounts"])
	require.Equal(t, []any{"node d: no route to host", "node e: 503 Service Unavailable"}, body["warnings"])
}

// keep_dropped_targets limits the dropped targets of all nodes together, but not their count.
func TestKeepDroppedTargets(t *testing.T) {
	const dropped = `{"discoveredLabels":{"x":"1"},"scrapePool":"j"}`
	peer := respondWith(map[string]string{"/api/v1/targets": `{"activeTargets":[],
		"droppedTargets":[` + dropped + `,` + dropped + `],"droppedTargetCounts":{"j":5}}`})
	manager, err := scrape.NewManager(&scrape.Options{DiscoveryReloadOnStartup: true}, nil, nil, struct{ storage.Appendable }{}, nil, prometheus.NewRegistry())
	require.NoError(t, err)
	i := newInstance(t, func(c *api.Config) {
		c.Cluster, c.Scraping = clusterOf(fakePeers{c.Cluster.Node.(*node), map[string]http.HandlerFunc{"b": peer, "c": peer}}), manager
	})
	cfg, err := config.Load("scrape_configs: [{job_name: j, keep_dropped_targets: 3}]", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, manager.ApplyConfig(cfg))
	groups := make(chan map[string][]*targetgroup.Group, 1)
	groups <- map[string][]*targetgroup.Group{"j": nil}
	go func() { _ = manager.Run(groups) }()
	defer manager.Stop()
	require.Eventually(t, func() bool { return len(manager.ScrapePools()) == 1 }, time.Minute, 10*time.Millisecond)

	data := i.get("/api/v1/targets").json(t)["data"].(map[string]any)
	require.Len(t, data["droppedTargets"], 3)
	require.Equal(t, map[string]any{"j": 10.0}, data["droppedTargetCounts"])
}

func TestTargetsForwardParameters(t *testing.T) {
	var asked []string
	i := newInstanceWithPeers(t, map[string]http.HandlerFunc{"b": func(w http.ResponseWriter, r *http.Request) {
		asked = append(asked, r.URL.String())
		respondWith(map[string]string{"/api/v1/targets/metadata": `[{"target":{"n":"1"},"type":"counter","help":"h","unit":""},{"target":{"n":"2"},"type":"counter","help":"h","unit":""}]`})(w, r)
	}})
	query := "?" + url.Values{"match_target": {`{job="j"}`}, "limit": {"1"}}.Encode()
	got := i.get("/api/v1/targets/metadata" + query)
	require.Equal(t, http.StatusOK, got.code, got.text)
	require.Equal(t, []string{"/api/v1/targets/metadata" + query}, asked)
	require.Len(t, got.json(t)["data"], 1, "the limit must apply to the merged result")
	require.Nil(t, got.json(t)["warnings"])
}

func TestScrapePoolsOfAllNodes(t *testing.T) {
	i := newInstanceWithPeers(t, map[string]http.HandlerFunc{
		"b": respondWith(map[string]string{
			"/api/v1/scrape_pools": `{"scrapePools":["y","x"]}`, "/api/v1/scrape_pools/config": `{"yaml":"job_name: x"}`,
			"/api/v1/targets/relabel_steps": `{"steps":[]}`,
		}),
		"c": respondWith(map[string]string{"/api/v1/scrape_pools": `{"scrapePools":["x","z"]}`}),
	})
	pools := i.get("/api/v1/scrape_pools").json(t)["data"].(map[string]any)["scrapePools"]
	require.Equal(t, []any{"x", "y", "z"}, pools)
	// Only a peer has this pool.
	require.Equal(t, "job_name: x", i.get("/api/v1/scrape_pools/config?scrapePool=x").json(t)["data"].(map[string]any)["yaml"])
	require.Contains(t, i.get("/api/v1/targets/relabel_steps?scrapePool=x&labels={}").text, `"steps":[]`)
}

func TestRelabelStepsNeedOnlyTheRulesOfOneNode(t *testing.T) {
	rules := respondWith(map[string]string{
		"/api/v1/targets/relabel_steps": `{"steps":[{"rule":{"action":"labelmap","regex":"big","replacement":"copy"}}]}`,
		"/api/v1/scrape_pools/config":   `{"yaml":"job_name: x"}`,
	})
	i := newInstanceWithPeers(t, map[string]http.HandlerFunc{
		"b": func(w http.ResponseWriter, r *http.Request) {
			if len(r.URL.RawQuery) > 16<<10 {
				w.WriteHeader(http.StatusRequestHeaderFieldsTooLarge)
				return
			}
			rules(w, r)
		},
		"down": respondWith(nil),
	})
	value := strings.Repeat("v", 20_000)
	steps := i.get(`/api/v1/targets/relabel_steps?scrapePool=x&labels={"big":"` + value + `"}`)
	require.Equal(t, http.StatusOK, steps.code)
	require.Contains(t, steps.text, `"copy":"`+value+`"`)
	require.Nil(t, steps.json(t)["warnings"])
	require.Nil(t, i.get("/api/v1/scrape_pools/config?scrapePool=x").json(t)["warnings"])
}

// If every node rejects the request, the response is that error, in Prometheus's format.
func TestTargetsBadRequests(t *testing.T) {
	i := newInstanceWithPeers(t, nil)
	for path, want := range map[string]int{
		"/api/v1/targets": http.StatusOK, "/api/v1/scrape_pools": http.StatusOK, "/api/v1/targets/metadata": http.StatusOK,
		"/api/v1/targets/metadata?limit=x":                    http.StatusBadRequest,
		"/api/v1/targets/metadata?match_target={":             http.StatusBadRequest,
		"/api/v1/scrape_pools/config":                         http.StatusBadRequest,
		"/api/v1/scrape_pools/config?scrapePool=none":         http.StatusBadRequest,
		"/api/v1/targets/relabel_steps?scrapePool=j":          http.StatusBadRequest,
		"/api/v1/targets/relabel_steps?scrapePool=&labels={}": http.StatusBadRequest,
	} {
		got := i.get(path)
		require.Equal(t, want, got.code, "%s: %s", path, got.text)
		if want != http.StatusOK {
			require.Equal(t, "bad_data", got.json(t)["errorType"], path)
		}
	}
	data := i.get("/api/v1/targets").json(t)["data"].(map[string]any)
	require.True(t, slices.Equal(keysOf(data), []string{"activeTargets", "droppedTargetCounts", "droppedTargets"}))
	require.Equal(t, []any{}, data["activeTargets"])
}

func keysOf(m map[string]any) []string {
	var out []string
	for k := range m {
		out = append(out, k)
	}
	slices.Sort(out)
	return out
}

// The cluster port bypasses the web authentication, so it must serve only the routes that nodes
// need from each other.
func TestPeerRoutesAreRestricted(t *testing.T) {
	i := newInstance(t, nil)
	send := func(method, path string) int {
		resp, err := i.node.AskPeer(t.Context(), i.node.ID(), method, path, nil, nil)
		require.NoError(t, err)
		defer resp.Body.Close()
		return resp.StatusCode
	}
	for _, path := range []string{"/targets", "/scrape_pools", "/targets/metadata"} {
		require.Equal(t, http.StatusOK, send(http.MethodGet, "/api/v1"+path), path)
	}
	for _, path := range []string{
		"/query?query=1", "/query_range", "/series", "/labels", "/read", "/write", "/metadata", "/status/config", "/status/flags", "/cluster",
		"/admin/tsdb/delete_series", "/admin/cluster/remove_peer", "/notifications", "",
	} {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			require.GreaterOrEqual(t, send(method, "/api/v1"+path), http.StatusNotFound, "%s %s", method, path)
		}
	}
}

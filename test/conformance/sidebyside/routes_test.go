// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// surfacePaths are requested with every HTTP method.
var surfacePaths = []string{
	"/api/v1/query?query=1", "/api/v1/query_range?query=1&start=1&end=2&step=1", "/api/v1/query_exemplars?query=a&start=1&end=2",
	"/api/v1/query_cost?query=1", "/api/v1/format_query?query=a", "/api/v1/parse_query?query=a", "/api/v1/labels", "/api/v1/label/job/values",
	"/api/v1/series?match[]=a", "/api/v1/scrape_pools", "/api/v1/scrape_pools/config?scrapePool=x", "/api/v1/targets",
	"/api/v1/targets/metadata", "/api/v1/targets/relabel_steps?scrapePool=x&labels={}", "/api/v1/alertmanagers", "/api/v1/metadata",
	"/api/v1/status/config", "/api/v1/status/runtimeinfo", "/api/v1/status/buildinfo", "/api/v1/status/flags", "/api/v1/status/tsdb",
	"/api/v1/status/tsdb/blocks", "/api/v1/status/self_metrics", "/api/v1/status/walreplay", "/api/v1/features", "/api/v1/notifications",
	"/api/v1/read", "/api/v1/write", "/api/v1/otlp/v1/metrics", "/api/v1/search/metric_names", "/api/v1/search/label_names",
	"/api/v1/search/label_values?label=job", "/api/v1/alerts", "/api/v1/rules", "/api/v1/admin/tsdb/delete_series?match[]=a",
	"/api/v1/admin/tsdb/clean_tombstones", "/api/v1/admin/tsdb/snapshot", "/api/v1/openapi.yaml", "/api/v1/nothing",
	"/graph", "/version", "/metrics", "/federate?match[]=a", "/consoles/none.html", "/user/none", "/-/healthy", "/-/ready", "/-/reload",
	"/debug/pprof/", "/debug/pprof", "/debug/pprof/heap", "/debug/pprof/cmdline", "/debug/other", "/nothing",
}

// differentMethods are the requests that only a node accepts.
var differentMethods = map[string]bool{"DELETE /api/v1/admin/tsdb/delete_series?match[]=a": true}

// TestRoutesSideBySide checks that both servers return the same status for each path and method.
func TestRoutesSideBySide(t *testing.T) {
	t.Parallel()
	stock, node := startSurface(t, "")
	for _, c := range []*client.Client{stock, node} { // The search API of an empty Prometheus panics.
		require.NoError(t, c.Write(t.Context(), []prompb.TimeSeries{{
			Labels: client.Labels("__name__", "s"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
		}}))
	}
	direct := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	stock.HTTP.CheckRedirect, node.HTTP.CheckRedirect = direct, direct
	for _, path := range surfacePaths {
		for _, method := range []string{"GET", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "HEAD"} {
			if differentMethods[method+" "+path] || method == "HEAD" && !strings.HasPrefix(path, "/-/") {
				continue
			}
			want, got := doRequest(t, stock, method, path, ""), doRequest(t, node, method, path, "")
			assert.Equal(t, want.Status, got.Status, "%s %s\n%s\n%s", method, path, want.Body, got.Body)
			assert.Equal(t, want.Header.Get("Location"), got.Header.Get("Location"), "%s %s", method, path)
		}
	}
}

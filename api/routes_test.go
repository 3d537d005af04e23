// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/logging"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
)

// Substrings that identify the kind of a response body.
const (
	data     = `"status":"success"`
	failure  = `"status":"error"`
	html     = "<!DOCTYPE html>"
	anything = ""
)

// routeMap lists the routes of Prometheus 3.15. statuses has the expected status of each method as
// "METHOD code" pairs, where "*" stands for all other methods. Unlisted methods must return 405,
// except for OPTIONS, which returns 204 everywhere under /api/v1. shape must occur in the response
// to the first method.
var routeMap = map[string]struct{ statuses, shape string }{
	"/api/v1/query?query=1":                                {"GET 200 POST 200", data},
	"/api/v1/query_range?query=1&start=1&end=2&step=1":     {"GET 200 POST 200", data},
	"/api/v1/query_exemplars?query=a&start=1&end=2":        {"GET 200 POST 200", data},
	"/api/v1/format_query?query=a":                         {"GET 200 POST 200", data},
	"/api/v1/parse_query?query=a":                          {"GET 200 POST 200", data},
	"/api/v1/labels":                                       {"GET 200 POST 200", data},
	"/api/v1/label/job/values":                             {"GET 200", data},
	"/api/v1/series?match[]=a":                             {"GET 200 POST 200", data},
	"/api/v1/scrape_pools":                                 {"GET 200", data},
	"/api/v1/scrape_pools/config?scrapePool=x":             {"GET 400", failure},
	"/api/v1/targets":                                      {"GET 200", data},
	"/api/v1/targets/metadata":                             {"GET 200", data},
	"/api/v1/targets/relabel_steps?scrapePool=x&labels={}": {"GET 400", failure},
	"/api/v1/alertmanagers":                                {"GET 200", data},
	"/api/v1/metadata":                                     {"GET 200", data},
	"/api/v1/status/config":                                {"GET 200", data},
	"/api/v1/status/runtimeinfo":                           {"GET 200", data},
	"/api/v1/status/buildinfo":                             {"GET 200", data},
	"/api/v1/status/flags":                                 {"GET 200", data},
	"/api/v1/status/tsdb":                                  {"GET 200", data},
	"/api/v1/status/tsdb/blocks":                           {"GET 200", data},
	"/api/v1/status/self_metrics":                          {"GET 200", data},
	"/api/v1/status/walreplay":                             {"GET 200", data},
	"/api/v1/features":                                     {"GET 200", data},
	"/api/v1/notifications":                                {"GET 200", data},
	"/api/v1/read":                                         {"POST 400", anything},
	"/api/v1/write":                                        {"POST 415", anything},
	"/api/v1/otlp/v1/metrics":                              {"POST 400", anything},
	"/api/v1/search/metric_names":                          {"GET 200 POST 200", anything},
	"/api/v1/search/label_names":                           {"GET 200 POST 200", anything},
	"/api/v1/search/label_values?label=job":                {"GET 200 POST 200", anything},
	"/api/v1/alerts":                                       {"GET 200", data},
	"/api/v1/rules":                                        {"GET 200", data},
	"/api/v1/admin/tsdb/delete_series?match[]=a":           {"POST 204 PUT 204 DELETE 204", anything},
	"/api/v1/admin/tsdb/clean_tombstones":                  {"POST 204 PUT 204", anything},
	"/api/v1/admin/tsdb/snapshot":                          {"POST 200 PUT 200", data},
	"/api/v1/openapi.yaml":                                 {"GET 200", "openapi: 3.1"},
	"/api/v1/openapi.yaml?openapi_version=3.2":             {"GET 200", "openapi: 3.2"},
	"/api/v1/nothing":                                      {"GET 404 * 404", anything},

	"/":                       {"GET 302", "/query"},
	"/cardinality":            {"GET 200", html},
	"/cluster":                {"GET 200", html},
	"/explore":                {"GET 200", html},
	"/assets/none.js":         {"GET 404", anything},
	"/graph?g0.expr=up":       {"GET 302", "/query?g0.expr=up"},
	"/graph/?g0.expr=up":      {"GET 302", "/query?g0.expr=up"},
	"/query":                  {"GET 200", html},
	"/backfill":               {"GET 200", html},
	"/alerts":                 {"GET 200", html},
	"/rules":                  {"GET 200", html},
	"/tsdb-status":            {"GET 200", html},
	"/config":                 {"GET 200", html},
	"/flags":                  {"GET 200", html},
	"/service-discovery":      {"GET 200", html},
	"/alertmanager-discovery": {"GET 200", html},
	"/status":                 {"GET 200", html},
	"/targets":                {"GET 200", html},
	"/version":                {"GET 200", `"version"`},
	"/metrics":                {"GET 200", "prometheus_ready 1"},
	"/federate?match[]=a":     {"GET 200", "# TYPE a untyped"},
	"/consoles/none.html":     {"GET 404", anything},
	"/-/healthy":              {"GET 200 HEAD 200", "Deucalion Server is Healthy.\n"},
	"/-/ready":                {"GET 200 HEAD 200", "Deucalion Server is Ready.\n"},
	"/-/reload":               {"POST 200 PUT 200 GET 405", anything},
	"/-/quit":                 {"POST 200 PUT 200 GET 405", "Requesting termination... Goodbye!"},
	"/debug/pprof/heap":       {"GET 200 POST 200", anything},
	"/debug/pprof/":           {"GET 200 POST 200", "goroutine"},
	"/nothing":                {"GET 404 * 404", anything},

	// Routes that this version of Prometheus does not have.
	"/api/v1/query_cost?query=1":          {"GET 404 * 404", anything},
	"/ready":                              {"GET 200 HEAD 200", "Deucalion Server is Ready.\n"},
	"/api/v1/cluster":                     {"GET 200 * 404", data},
	"/api/v1/admin/cluster/digest":        {"POST 200 PUT 200 * 404", data},
	"/api/v2/admin/tsdb/snapshot":         {"POST 200", `{"name":"`},
	"/api/v2/admin/tsdb/delete_series":    {"POST 400", `"code":3`},
	"/api/v2/admin/tsdb/clean_tombstones": {"POST 200", "{}"},
}

func TestRouteMap(t *testing.T) {
	i := newInstance(t, func(c *api.Config) {
		c.Lifecycle.Enable, c.Lifecycle.Reload, c.Lifecycle.Quit = true, func() error { return nil }, func() {}
		c.Write.EnableOTLP = true
		c.Search.Enable = true
		c.Pages.ConsoleTemplates = t.TempDir()
	})
	i.write(t, "a", 1)
	for target, row := range routeMap {
		if strings.Contains(target, "delete_series?") {
			// Run it last, because it deletes data that other routes return.
			defer checkRoute(t, i, target, row.statuses, row.shape)
			continue
		}
		checkRoute(t, i, target, row.statuses, row.shape)
	}
	metrics := i.get("/metrics").text
	for _, want := range []string{
		`prometheus_http_requests_total{code="200",handler="/api/v1/status/tsdb"}`,
		`prometheus_http_request_duration_seconds_bucket{handler="/api/v1/targets"`,
	} {
		require.Contains(t, metrics, want)
	}
}

func checkRoute(t *testing.T, i *instance, target, statuses, shape string) {
	t.Helper()
	want := map[string]string{}
	fields := strings.Fields(statuses)
	for j := 0; j < len(fields); j += 2 {
		want[fields[j]] = fields[j+1]
	}
	body := "x"
	if strings.HasPrefix(target, "/api/v2/") {
		body = ""
	}
	send := func(method string) response {
		return i.do(method, target, body, "Origin", "http://example.com", "Content-Type", "text/x")
	}
	for j, method := range []string{fields[0], "GET", "POST", "PUT", "DELETE", "PATCH"} {
		code, named := want[method]
		if !named {
			code = cmp.Or(want["*"], "405")
		}
		if j > 0 && method == fields[0] {
			continue
		}
		a := send(method)
		assert.Equal(t, code, strconv.Itoa(a.code), "%s %s: %s", method, target, a.text)
		if j == 0 && strings.HasPrefix(code, "3") {
			assert.Equal(t, shape, a.header.Get("Location"))
		} else if j == 0 {
			assert.Contains(t, a.text, shape, "%s %s", method, target)
		}
	}
	if strings.HasPrefix(target, "/api/v1/") {
		a := send(http.MethodOptions)
		assert.Equal(t, 204, a.code, "OPTIONS %s", target)
		assert.NotEmpty(t, a.header.Get("Access-Control-Allow-Origin"), target)
	}
}

// As in Prometheus, the query log records the request path including its prefix.
func TestQueryLogPath(t *testing.T) {
	for _, prefix := range []string{"", "/pre/fix"} {
		t.Run("prefix="+prefix, func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(filepath.Join(dir, "a.html"), []byte(`{{query "a"}}`), 0o600))
			log := filepath.Join(dir, "query.log")
			i := newInstance(t, func(c *api.Config) {
				c.Site.RoutePrefix, c.Pages.ConsoleTemplates = prefix, dir
				to, err := logging.NewJSONFileLogger(log)
				require.NoError(t, err)
				c.Engine.(*promql.Engine).SetQueryLogger(to)
			})
			paths := []string{"/api/v1/query", "/api/v1/query_range", "/consoles/a.html"}
			for _, path := range paths {
				require.Equal(t, 200, i.get(prefix+path+"?query=a&start=1&end=2&step=1").code, path)
			}
			require.Equal(t, 200, i.form(http.MethodPost, prefix+paths[0], "query=a").code)
			text, err := os.ReadFile(log)
			require.NoError(t, err)
			var got []string
			for line := range strings.Lines(string(text)) {
				var entry struct {
					HTTPRequest struct{ Method, Path string }
				}
				require.NoError(t, json.Unmarshal([]byte(line), &entry), line)
				got = append(got, entry.HTTPRequest.Method+" "+entry.HTTPRequest.Path)
			}
			require.Equal(t, []string{"GET " + prefix + paths[0], "GET " + prefix + paths[1], "GET " + prefix + paths[2], "POST " + prefix + paths[0]}, got)
		})
	}
}

func TestRoutePrefix(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Site.ExternalURL = &url.URL{Scheme: "http", Host: "h", Path: "/prom"} })
	for target, code := range map[string]int{
		"/prom/": 302, "/prom/query": 200, "/prom/-/healthy": 200, "/prom/metrics": 200, "/prom/api/v1/query?query=1": 200, "/prom/api/v1/cluster": 200,
		"/prom/debug/pprof/heap": 200, "/": 302, "/api/v1/query?query=1": 404,
	} {
		require.Equal(t, code, i.get(target).code, target)
	}
}

func TestEveryAPIResponseNamesTheNode(t *testing.T) {
	i := newInstance(t, nil)
	want := i.get("/api/v1/cluster").header.Get("X-Deucalion-Node")
	require.NotEmpty(t, want)
	for _, path := range []string{"/status/flags", "/status/config", "/status/buildinfo", "/status/tsdb", "/parse_query?query=("} {
		require.Equal(t, []string{want}, i.get("/api/v1"+path).header.Values("X-Deucalion-Node"), path)
	}
}

func TestPanicIsA500(t *testing.T) {
	i := newInstance(t, nil)
	i.Set(state{Panic: true})
	require.Equal(t, 500, i.get("/api/v1/cluster").code)
	i.Set(state{})
	require.Equal(t, 200, i.get("/api/v1/cluster").code)
}

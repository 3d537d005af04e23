// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/web"
)

// TestEveryRouteHasARole keeps web.Routes complete.
func TestEveryRouteRefusesOversizedBodies(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Write.EnableOTLP, c.RuleGroups.Enable = true, true })
	huge := strings.Repeat("x", 33<<20)
	for _, route := range append(slices.Collect(web.Routes()), "/debug/pprof/symbol") {
		path := strings.ReplaceAll(route, "*", "a")
		want, contentType := http.StatusRequestEntityTooLarge, formType
		switch {
		case path == "/api/v1/admin/tsdb/import":
			continue // It streams blocks of any size to disk.
		case path == "/api/v1/write", path == "/api/v1/otlp/v1/metrics":
			contentType = "application/x-protobuf"
		case strings.HasPrefix(path, "/api/v2/"):
			want = http.StatusBadRequest // gRPC's InvalidArgument.
		case strings.HasSuffix(path, "/config/v1/rules"):
			want = http.StatusMethodNotAllowed
		}
		a := i.do(http.MethodPost, path, huge, "Content-Type", contentType, "Expect", "100-continue")
		require.Equal(t, want, a.code, "%s: %.200s", path, a.text)
		require.Less(t, len(a.text), 300, path)
	}
}

func TestEveryFormRefusesOversizedParameters(t *testing.T) {
	i := newInstance(t, nil)
	noForm := []string{
		"admin/config/override", "admin/config/override/preview",
		"admin/config/preview", "admin/config/push", "admin/rule_groups/restore", "admin/tsdb/import", "admin/tsdb/restore_metadata",
		"import/prometheus", "otlp/v1/metrics", "read", "rule_groups", "write",
	}
	body := "start=" + strings.Repeat("x", 1<<20)
	for route := range web.Routes() {
		name, isAPI := strings.CutPrefix(route, "/api/v1/")
		if !isAPI || slices.Contains(noForm, name) {
			continue
		}
		for _, method := range []string{http.MethodPost, http.MethodDelete} {
			withoutLength := io.MultiReader(strings.NewReader(body))
			r, w := httptest.NewRequest(method, route, withoutLength), httptest.NewRecorder()
			r.Header.Set("Content-Type", formType)
			i.handler.ServeHTTP(w, r)
			require.Equal(t, http.StatusRequestEntityTooLarge, w.Code, "%s %s", method, route)
			require.Contains(t, w.Body.String(), "limit of 1048576 bytes")
		}
	}
}

func TestQuerySizeFollowsTheMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(400 << 20))
	i := newInstance(t, nil)
	read := func(matchers ...*prompb.LabelMatcher) response {
		return i.do(http.MethodPost, "/api/v1/read", readRequest(t, 0, 1, nil, matchers...))
	}
	for name, a := range map[string]response{
		"name":        i.form(http.MethodPost, "/api/v1/format_query", "query="+strings.Repeat("a", 8<<20)),
		"matchers":    i.form(http.MethodPost, "/api/v1/query", "query={"+strings.Repeat(`a="b",`, 100_000)+"}"),
		"selectors":   i.form(http.MethodPost, "/api/v1/series", strings.Repeat(`&match[]={a=~"`+strings.Repeat("a.", 500)+`"}`, 1000)),
		"remote read": read(slices.Repeat([]*prompb.LabelMatcher{{}}, 300_000)...),
	} {
		require.Equal(t, http.StatusRequestEntityTooLarge, a.code, name)
		require.Contains(t, a.text, "too large for the memory of this node", name)
	}
	pods := strings.Repeat("checkout-service-5d8f7c9b6d-x2k4q|", 50_000) + "a"
	require.Equal(t, http.StatusOK, i.form(http.MethodPost, "/api/v1/query", `query=up{pod=~"`+pods+`"}`).code)
	require.Equal(t, http.StatusOK, read(&prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "pod", Value: pods}).code)
}

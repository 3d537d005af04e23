// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster/requirement"
)

func withVerdict(v *requirement.Verdict) func(*api.Config) {
	return func(c *api.Config) { c.Cluster.Requirements = func() requirement.Verdict { return *v } }
}

func TestNodeWithoutProtectionServesNothing(t *testing.T) {
	const cause = "this node lacks passwords"
	verdict := requirement.Verdict{Lacking: requirement.Passwords}
	i := newInstance(t, func(c *api.Config) {
		withVerdict(&verdict)(c)
		c.Status.Island = func() string { return "This node has reached no majority since its start." }
		c.Status.LastPod = func() bool { return true }
	})
	for route := range web.Routes() {
		a := i.get(strings.ReplaceAll(route, "*", "x") + "?consistency=local")
		if slices.Contains([]string{"/-/healthy", "/metrics"}, route) {
			require.Equal(t, http.StatusOK, a.code, route)
			continue
		}
		require.Equal(t, http.StatusServiceUnavailable, a.code, route)
		require.Contains(t, a.text, cause, route)
	}
	for method := range web.Methods() {
		r := httptest.NewRequest(http.MethodPost, method, nil)
		r.ProtoMajor = 2
		r.Header.Set("Content-Type", "application/grpc")
		w := httptest.NewRecorder()
		i.handler.ServeHTTP(w, r)
		require.Equal(t, "14", w.Header().Get("Grpc-Status"), method)
	}
	require.Contains(t, i.get("/metrics").text, "prometheus_ready 0")
	probe := i.get("/-/ready", "User-Agent", "kube-probe/1.34")
	require.Equal(t, http.StatusServiceUnavailable, probe.code)
	require.NotContains(t, probe.text, "no majority", "load balancers must not fall back to this node")

	verdict.WasOpen = true
	require.Equal(t, http.StatusOK, i.get("/api/v1/cluster").code, "a rolling restart must be able to finish")
	require.Equal(t, http.StatusServiceUnavailable, i.get("/api/v1/query?query=1").code)
}

func TestNodeWithoutReceiverMakesSendersRetry(t *testing.T) {
	for _, verdict := range []requirement.Verdict{{Lacking: requirement.RemoteWrite}, {Unverified: requirement.Receivers}} {
		i := newInstance(t, func(c *api.Config) {
			withVerdict(&verdict)(c)
			c.Write.EnableRemoteWrite = false
		})
		for _, path := range []string{"/write", "/import/prometheus", "/otlp/v1/metrics"} {
			a := i.do(http.MethodPost, "/api/v1"+path, "")
			require.Equal(t, http.StatusServiceUnavailable, a.code, path)
			require.NotEmpty(t, a.header.Get("Retry-After"), path)
		}
		require.Equal(t, http.StatusOK, i.get("/api/v1/query?query=1").code)
		require.Equal(t, verdict.Lacking == 0, i.get("/-/ready").code == http.StatusOK)
	}
}

func TestNodeWithRolesButWithoutUsersMakesSendersRetry(t *testing.T) {
	policy, err := web.ParsePolicy([]byte("users: {agent: [write]}"))
	require.NoError(t, err)
	access := api.AccessOptions{Policy: func() *web.Policy { return policy }}
	i := newInstance(t, func(c *api.Config) {
		withVerdict(&requirement.Verdict{Lacking: requirement.Passwords})(c)
		c.Access = access
	})
	require.Equal(t, http.StatusServiceUnavailable, i.do(http.MethodPost, "/api/v1/write", "").code)

	i.handler = &api.Starting{Site: api.SiteOptions{RoutePrefix: "/"}, Access: access}
	require.Equal(t, http.StatusServiceUnavailable, i.do(http.MethodPost, "/api/v1/write", "").code)
}

func TestUnverifiedNodeRevealsNoData(t *testing.T) {
	var verdict requirement.Verdict
	i := newInstance(t, withVerdict(&verdict))
	i.write(t, "revenue", 7)
	i.Set(state{ReadyErr: errors.New("not caught up yet")})
	verdict.Unverified = requirement.Passwords
	for _, target := range []string{"/api/v1/query?query=revenue", "/federate?match[]=revenue", "/api/v1/admin/tsdb/export", "/api/v1/status/config"} {
		a := i.get(target, "X-Deucalion-Consistency", "local")
		require.Equal(t, http.StatusServiceUnavailable, a.code, target)
		require.Contains(t, a.text, "has not heard from its cluster", target)
	}
	status := i.get("/api/v1/cluster")
	require.Equal(t, http.StatusOK, status.code)
	require.NotContains(t, status.text, "revenue")
}

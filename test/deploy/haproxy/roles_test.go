// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// mayCall restates the security guide, independently of the table of roles.
func mayCall(role, method, path string) bool {
	hasPrefix := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(path, p) })
	}
	switch {
	case role == "admin", hasPrefix("/-/healthy", "/-/ready", "/ready"):
		return true
	case hasPrefix("/api/v1/admin/tsdb/partitions", "/api/v1/admin/tsdb/export", "/api/v1/admin/backup/"):
		return role == "backup"
	case hasPrefix("/api/v1/admin/", "/api/v2/", "/-/", "/debug/", "/prometheus.Admin/"):
		return false
	case hasPrefix("/api/v1/status/active_queries", "/api/v1/status/top_queries", "/api/v1/sign_in"):
		return false
	case hasPrefix("/config/v1/rules", "/prometheus/config/v1/rules", "/api/v1/rule_groups"):
		return role == "rules" || role == "read" && method == http.MethodGet
	case hasPrefix("/api/v1/write", "/api/v1/otlp/", "/api/v1/import/"):
		return role == "write"
	case hasPrefix("/api/v1/metadata", "/api/v1/query_exemplars"):
		return role == "read" || role == "backup"
	}
	return role == "read"
}

// TestRoleMatrix calls every route and gRPC method with every role, on the leader and on a follower.
// TestEveryRouteHasARole ensures that the lists of package web are those of the real routers.
func TestRoleMatrix(t *testing.T) {
	// /-/quit stays disabled. Its handler says so, which shows that a call was authorized.
	c := startSecureCluster(t, "--web.enable-otlp-receiver", "--enable-feature=search-api,query-cost",
		"--web.user-assets="+t.TempDir(), "--web.console.templates="+t.TempDir())
	leader := c.leader()
	for _, n := range []*local.Server{leader, c.Followers(leader)[0]} {
		for _, caller := range []struct{ role, certificate, user string }{
			// The user counts, although the certificate has the role admin.
			{"read", "clients/operator", "grafana"},
			{"write", "clients/operator", "sender"},
			{"backup", "clients/operator", "backup"},
			{"admin", "haproxy/haproxy", "admin"},
			{"read", "node/node", ""},
			{"none", "haproxy/haproxy", ""},
		} {
			t.Run(fmt.Sprintf("leader=%t/%s/user=%s", n == leader, caller.role, caller.user), func(t *testing.T) {
				checkRoutes(t, c.client(n.Addr, caller.certificate, caller.user), caller.role)
				conn, err := grpc.NewClient(n.Addr, grpc.WithTransportCredentials(credentials.NewTLS(c.tlsConfig(caller.certificate))))
				require.NoError(t, err)
				defer conn.Close()
				checkMethods(t, conn, c.header(caller.user), caller.role)
			})
		}
	}

	// The example has no client that edits rules, so the certificate of the operator stands in.
	c.write(c.roles, strings.Replace(c.read(c.roles), "operator: [admin]", "operator: [rules]", 1))
	for _, n := range []*local.Server{leader, c.Followers(leader)[0]} {
		t.Run(fmt.Sprintf("leader=%t/rules", n == leader), func(t *testing.T) {
			operator := c.client(n.Addr, "clients/operator", "")
			awaitStatus(t, operator, http.MethodGet, "/api/v1/labels", http.StatusForbidden)
			checkRoutes(t, operator, "rules")
			conn, err := grpc.NewClient(n.Addr, grpc.WithTransportCredentials(credentials.NewTLS(c.tlsConfig("clients/operator"))))
			require.NoError(t, err)
			defer conn.Close()
			checkMethods(t, conn, c.header(""), "rules")
		})
	}
}

func checkRoutes(t *testing.T, cl *client.Client, role string) {
	for _, route := range slices.Sorted(web.Routes()) {
		for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete} {
			// The ID keeps the membership calls from changing anything.
			r, err := http.NewRequestWithContext(t.Context(), method, cl.URL+strings.Replace(route, "*", "x", 1)+"?id=unknown", nil)
			require.NoError(t, err)
			r.Header = cl.Header
			if route == "/api/v1/notifications/live" && method == http.MethodGet && mayCall(role, method, route) {
				resp, err := cl.HTTP.Do(r) // The body never ends.
				require.NoError(t, err)
				require.NoError(t, resp.Body.Close())
				assert.Equal(t, http.StatusOK, resp.StatusCode)
				continue
			}
			resp, err := cl.Do(t.Context(), method, r.URL.RequestURI(), nil, nil)
			require.NoError(t, err, "%s %s", method, route)
			what := fmt.Sprintf("%s %s: status %d: %.200s", method, route, resp.Status, resp.Body)
			forbidden := resp.Status == http.StatusForbidden && strings.Contains(string(resp.Body), `"errorType":"forbidden"`)
			switch {
			case mayCall(role, method, route):
				assert.False(t, forbidden || resp.Status == http.StatusUnauthorized, what)
			case role == "none":
				assert.Equal(t, http.StatusUnauthorized, resp.Status, what)
			default:
				assert.True(t, forbidden, what)
			}
		}
	}
	if mayCall(role, http.MethodGet, "/api/v1/rules") { // A follower forwards these to the other nodes.
		awaitStatus(t, cl, http.MethodGet, "/api/v1/rules", http.StatusOK)
		awaitStatus(t, cl, http.MethodGet, "/api/v1/targets", http.StatusOK)
	}
}

func checkMethods(t *testing.T, conn *grpc.ClientConn, header http.Header, role string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if value := header.Get("Authorization"); value != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", value)
	}
	for method := range web.Methods() {
		err := conn.Invoke(ctx, method, &emptypb.Empty{}, &emptypb.Empty{})
		switch code := status.Code(err); {
		case mayCall(role, http.MethodPost, method):
			assert.NotContains(t, []codes.Code{codes.PermissionDenied, codes.Unauthenticated, codes.Unimplemented}, code, "%s: %v", method, err)
		case role == "none":
			assert.Equal(t, codes.Unauthenticated, code, "%s: %v", method, err)
		default:
			assert.Equal(t, codes.PermissionDenied, code, "%s: %v", method, err)
			assert.ErrorContains(t, err, "does not have the role", method)
		}
	}
}

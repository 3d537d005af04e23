// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

const testRoles = `
users: {reader: [read], writer: [write], backup: [backup], admin: [admin]}
certificates: {agent: [write], balancer: []}
`

func withRoles(t *testing.T, text string) func(*api.Config) {
	t.Helper()
	policy, err := web.ParsePolicy([]byte(text))
	require.NoError(t, err)
	return func(c *api.Config) { c.Access.Policy = func() *web.Policy { return policy } }
}

func user(name string) web.Caller {
	return web.Caller{Password: web.PasswordVerified, User: name}
}

// as returns a view of i whose requests come from caller.
func (i *instance) as(caller web.Caller) *instance {
	return &instance{i.node, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		i.handler.ServeHTTP(w, r.WithContext(web.WithCaller(r.Context(), caller)))
	})}
}

// The table of roles lists exactly the routes and gRPC methods that are served. TestRoleMatrix calls
// each of them with each role.
func TestEveryRouteHasARole(t *testing.T) {
	var cfg api.Config
	newInstance(t, func(c *api.Config) { cfg = *c })
	cfg.Registerer = prometheus.NewRegistry()
	cfg.Write.EnableOTLP, cfg.Search.Enable, cfg.QueryCost, cfg.Lifecycle.Enable = true, true, true, true
	cfg.Pages.ConsoleTemplates, cfg.Pages.UserAssets = t.TempDir(), t.TempDir()
	patterns, methods, err := api.Endpoints(cfg)
	require.NoError(t, err)

	wildcard := regexp.MustCompile(`\{[a-z.]+\}|:[a-z]+|/$`)
	served := map[string]bool{}
	for _, pattern := range patterns {
		path := wildcard.ReplaceAllStringFunc(pattern, func(s string) string {
			if s == "/" {
				return "/*"
			}
			return "*"
		})
		switch {
		case path == "/api/v1/*path": // Prometheus's handler for OPTIONS on any path.
		case strings.HasPrefix(path, "/debug/pprof"):
			served["/debug/*"] = true
		default:
			served[strings.TrimSuffix(path, "{$}")] = true
		}
	}
	require.ElementsMatch(t, slices.Collect(web.Routes()), slices.Collect(maps.Keys(served)), "update api/web/access_routes.go")
	require.ElementsMatch(t, slices.Collect(web.Methods()), methods, "update api/web/access_routes.go")
}

func TestAuthorization(t *testing.T) {
	const query, write, snapshot, ready = "GET /api/v1/query?query=1", "POST /api/v1/write", "POST /api/v1/admin/tsdb/snapshot", "GET /-/ready"
	var (
		missing  = web.Caller{Password: web.PasswordMissing}
		wrong    = web.Caller{Password: web.PasswordWrong}
		agent    = web.Caller{Password: web.PasswordMissing, Certificate: &x509.Certificate{DNSNames: []string{"agent"}}}
		balancer = web.Caller{Password: web.PasswordMissing, Certificate: &x509.Certificate{DNSNames: []string{"balancer"}}}
		proxied  = web.Caller{Password: web.PasswordMissing, Certificate: agent.Certificate, Forwarded: true}

		plain  = newInstance(t, nil)
		public = newInstance(t, func(c *api.Config) { c.Access.PublicHealthChecks = true })
		roles  = newInstance(t, withRoles(t, testRoles))
		open   = newInstance(t, withRoles(t, "anonymous: [read]"))
	)
	for n, c := range []struct {
		on      *instance
		caller  web.Caller
		request string
		want    int
	}{
		{plain, web.Caller{}, snapshot, 200},
		{plain, user("anyone"), snapshot, 200},
		{plain, missing, ready, 401},
		{plain, agent, write, 401},
		{plain, wrong, query, 401},
		{plain, missing, "GET /nothing", 401},

		{public, missing, ready, 200},
		{public, wrong, "HEAD /-/healthy", 200},
		{public, missing, "GET /metrics", 401},
		{public, missing, "GET /user/-/ready", 401},
		{public, missing, "GET /-/ready/../../metrics", 401},

		{roles, web.Caller{}, ready, 200},
		{roles, web.Caller{}, query, 403},
		{roles, web.Caller{Password: web.PasswordUnverifiable}, query, 403},
		{roles, user("unlisted"), ready, 200},
		{roles, user("unlisted"), query, 403},
		{roles, missing, ready, 401},
		{roles, missing, query, 401},
		{roles, balancer, ready, 200},
		{roles, agent, write, 400},
		{roles, agent, query, 403},
		{roles, proxied, write, 401},
		{roles, user("reader"), "GET /nothing", 404},
		{roles, user("writer"), "GET /nothing", 403},

		{open, missing, query, 200},
		{open, missing, snapshot, 401},
		{open, wrong, query, 401},
		{open, user("unlisted"), query, 200},
		{open, user("unlisted"), snapshot, 403},
	} {
		method, target, _ := strings.Cut(c.request, " ")
		got := c.on.as(c.caller).do(method, target, "x")
		assert.Equal(t, c.want, got.code, "case %d: %s as %s: %s", n, c.request, c.caller, got.text)
		assert.Equal(t, c.want == 401, got.header.Get("WWW-Authenticate") != "", "case %d", n)
	}
}

// No spelling of an admin path reaches its handler, with or without a route prefix.
func TestOddPathsDoNotBypassRoles(t *testing.T) {
	for _, prefix := range []string{"", "/prom", "/user", "/api/v1"} {
		i := newInstance(t, func(c *api.Config) {
			withRoles(t, "users: {most: [read, write, backup], admin: [admin]}")(c)
			c.Site.RoutePrefix, c.Pages.UserAssets = prefix, t.TempDir()
		})
		const call = "/api/v1/admin/tsdb/snapshot"
		most := i.as(user("most"))
		require.Equal(t, 200, i.as(user("admin")).do("POST", prefix+call, "").code)
		require.Equal(t, 403, most.do("POST", prefix+call, "").code)
		require.Equal(t, 200, most.get(prefix+"/api/v1/label/job/values").code)
		require.Equal(t, 302, most.get("/").code)
		before, _ := i.FSM.Applied()
		for _, path := range []string{
			"/" + call, call + "/", strings.ToUpper(call), "/api/v1//admin/tsdb/snapshot", "/api/v1/admin%2ftsdb%2Fsnapshot",
			"/api%2fv1/admin/tsdb/snapshot", "/api/v1/%61dmin/tsdb/snapshot", "/user/.." + call, "/user/%2e%2e" + call,
			"/assets/..%2fapi/v1/admin/tsdb/snapshot", "/api/v1/label/../admin/tsdb/snapshot", "/-/ready/../.." + call,
			"/api/v1/label/..%2fadmin/tsdb/snapshot%3f/values", call + "?/values", prefix + call,
		} {
			for _, target := range []string{path, prefix + path} {
				code := most.do("POST", target, "").code
				assert.GreaterOrEqual(t, code, 300, target)
			}
		}
		after, _ := i.FSM.Applied()
		require.Equal(t, before, after, "a snapshot was committed")
	}
}

// unreadBody fails the test if it is read.
type unreadBody struct{ t *testing.T }

func (b unreadBody) Read([]byte) (int, error) {
	b.t.Error("the body of a denied request was read")
	return 0, io.EOF
}

func TestForbiddenResponse(t *testing.T) {
	i := newInstance(t, withRoles(t, testRoles))
	for _, path := range []string{"/api/v1/query", "/api/v1/write", "/api/v1/admin/tsdb/import", "/api/v2/admin/tsdb/snapshot"} {
		r, w := httptest.NewRequest(http.MethodPost, path, unreadBody{t}), httptest.NewRecorder()
		r.Header.Set("Content-Type", formType)
		i.as(user("backup")).handler.ServeHTTP(w, r)
		require.Equal(t, 403, w.Code, path)
	}
	require.Equal(t, map[string]any{
		"status": "error", "errorType": "forbidden",
		"error": "permission denied: user writer does not have the role read or backup in --web.roles.file of node solo",
	}, i.as(user("writer")).get("/api/v1/metadata").json(t))

	page := i.as(user("<b>")).get("/query", "Accept", "text/html,*/*")
	require.Equal(t, 403, page.code)
	require.Contains(t, page.header.Get("Content-Type"), "text/html")
	require.Contains(t, page.text, "user &lt;b&gt; does not have the role read")
	require.Contains(t, i.as(user("reader")).get("/metrics").text, `deucalion_web_requests_denied_total{reason="forbidden"} 6`)
}

func TestAdminRoleDoesNotEnableAdminAPI(t *testing.T) {
	i := newInstance(t, func(c *api.Config) {
		withRoles(t, testRoles)(c)
		c.Admin.Enable = false
	}).as(user("admin"))
	require.Contains(t, i.do("POST", "/api/v1/admin/tsdb/snapshot", "").text, "admin APIs disabled")
	require.Contains(t, i.do("POST", "/-/quit", "").text, "Lifecycle API is not enabled")
}

func TestClusterStatusReportsAccess(t *testing.T) {
	i := newInstance(t, withRoles(t, testRoles+"anonymous: [read]\n"))
	for _, tc := range []struct {
		caller web.Caller
		want   string
		signIn int
	}{
		{user("admin"), `"admin_role":true,"can_sign_in":false`, 204},
		{user("reader"), `"admin_role":false,"can_sign_in":false`, 403},
		{web.Caller{Password: web.PasswordMissing}, `"admin_role":false,"can_sign_in":true`, 401},
	} {
		require.Contains(t, i.as(tc.caller).get("/api/v1/cluster").text, `"access":{"admin_api":true,`+tc.want)
		require.Equal(t, tc.signIn, i.as(tc.caller).get("/api/v1/sign_in").code)
	}
}

func TestAdminCallsAreLoggedWithoutRoles(t *testing.T) {
	var log bytes.Buffer
	i := newInstance(t, func(c *api.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	i.as(user("ann")).get("/api/v1/query?query=1")
	require.Empty(t, log.String())
	i.as(user("ann")).do("POST", "/api/v1/admin/tsdb/delete_series?match[]=a", "", "X-Forwarded-For", "192.0.2.7")
	require.Contains(t, log.String(), `msg="Admin call received" caller="user ann" method=POST path=/api/v1/admin/tsdb/delete_series`)
	require.Contains(t, log.String(), `query="match[]=a" forwarded_for=192.0.2.7`)
	i.as(web.Caller{Password: web.PasswordWrong}).do("POST", "/-/quit", "")
	require.Contains(t, log.String(), `msg="Admin call denied" caller="anonymous (wrong user or password)" method=POST path=/-/quit`)
}

func TestRemoteWriteReceiverDisabled(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Write.EnableRemoteWrite, c.Write.EnableOTLP = false, true })
	got := i.do("POST", "/api/v1/write", "x")
	require.Equal(t, 404, got.code)
	require.Equal(t, "remote write receiver needs to be enabled with --web.enable-remote-write-receiver\n", got.text)
	require.Contains(t, i.get("/api/v1/features").text, `"remote_write_receiver":false`)
	require.Equal(t, 400, i.do("POST", "/api/v1/otlp/v1/metrics", "x").code)
}

func TestRolesWarning(t *testing.T) {
	member := func(id, role, hash string) (s peers.Status) {
		s.ID, s.Role = id, role
		if hash != "" {
			s.Told = map[string]json.RawMessage{"roles_hash": []byte(`"` + hash + `"`)}
		}
		return s
	}
	a, down := member("a", "leader", "x"), member("c", peers.RoleUnreachable, "")
	require.Empty(t, api.RolesWarning([]peers.Status{a, member("b", "follower", "x"), down}))
	require.Empty(t, api.RolesWarning([]peers.Status{member("a", "leader", ""), member("b", "follower", "")}))
	require.Contains(t, api.RolesWarning([]peers.Status{a, member("b", "follower", "y")}), "(a: x, b: y)")
	require.Contains(t, api.RolesWarning([]peers.Status{a, member("b", "follower", ""), down}), "(a: x, b: no roles)")
}

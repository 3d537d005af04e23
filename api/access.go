// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"html"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/util/httputil"
	"google.golang.org/grpc/codes"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// maxLoggedText limits each value that a client can put into the log.
const maxLoggedText = 1024

// AccessOptions configures authorization. The caller of a request is taken from its context.
type AccessOptions struct {
	// Policy returns the current roles, which must not be nil. If Policy itself is nil, every caller
	// that passes authentication may use all endpoints.
	Policy func() *web.Policy
	// PublicHealthChecks serves /-/healthy and /-/ready without a password.
	PublicHealthChecks bool
}

// accessControl decides which callers may use which endpoints.
type accessControl struct {
	opts     AccessOptions
	adminAPI bool // whether the admin API is enabled
	id       string
	site     *SiteOptions
	metrics  *metrics
	logger   *slog.Logger
}

// authorize enforces passwords and roles, and logs admin calls. It must precede the handlers of
// all routes, so that nothing reads the body of a denied one. Requests that are then forwarded to
// other nodes use the cluster port, and are not authorized again.
func (a *accessControl) authorize(next http.Handler) http.Handler {
	prefix := a.site.prefix()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rule, listed := ruleFor(r, prefix)
		caller := web.CallerFrom(r.Context())
		code := a.opts.decide(caller, rule, listed)
		if rule.Audit {
			a.logAdminCall(r, caller, code)
		}
		switch code {
		case http.StatusOK:
			next.ServeHTTP(w, r)
		case http.StatusNotFound:
			http.NotFound(w, r)
		case http.StatusUnauthorized:
			a.metrics.unauthenticated.Inc()
			w.Header().Set("WWW-Authenticate", "Basic")
			http.Error(w, http.StatusText(code), code)
		default:
			a.metrics.forbidden.Inc()
			a.forbid(w, r, fmt.Errorf("permission denied: %s does not have the role %s in --web.roles.file of node %s",
				caller, strings.Join(rule.Roles.Names(), " or "), a.id))
		}
	})
}

func ruleFor(r *http.Request, prefix string) (_ web.Rule, listed bool) {
	if isGRPC(r) {
		return web.ForMethod(r.URL.Path)
	}
	path, ok := strings.CutPrefix(r.URL.Path, prefix)
	switch {
	case r.URL.Path == "/" || r.URL.Path == prefix: // Both redirect to the web UI.
		path = "/"
	case !ok:
		path = ""
	}
	rule, listed := web.ForPath(path)
	return rule.ForHTTPMethod(r.Method), listed
}

// decide returns 200 if caller may use an endpoint, and otherwise the status of the response.
func (o *AccessOptions) decide(caller web.Caller, rule web.Rule, listed bool) int {
	missing := caller.Password == web.PasswordMissing
	switch {
	case rule.HealthCheck && o.PublicHealthChecks:
		return http.StatusOK
	case caller.Password == web.PasswordWrong, missing && o.Policy == nil:
		return http.StatusUnauthorized
	case o.Policy == nil:
		return http.StatusOK
	}
	roles, byCertificate := o.Policy().Roles(caller)
	switch {
	case roles.Allow(rule.Roles), rule.HealthCheck && (!missing || roles != 0 || byCertificate):
		return http.StatusOK
	case !listed && roles.Allow(web.Read):
		// Clients probe for optional endpoints, and would report 403 as a failure.
		return http.StatusNotFound
	case missing && !byCertificate: // The challenge makes a browser ask for the password.
		return http.StatusUnauthorized
	}
	return http.StatusForbidden
}

// callerAccess tells the web UI which admin actions to offer.
type callerAccess struct {
	AdminAPI  bool `json:"admin_api"`
	AdminRole bool `json:"admin_role"`
	CanSignIn bool `json:"can_sign_in"`
}

func (a *accessControl) callerAccess(r *http.Request) callerAccess {
	code := a.opts.decide(web.CallerFrom(r.Context()), web.Rule{Roles: web.Admin}, true)
	return callerAccess{AdminAPI: a.adminAPI, AdminRole: code == http.StatusOK, CanSignIn: code == http.StatusUnauthorized}
}

// signIn exists for the challenge that authorize sends in its place. A browser then sends the
// password with every request to the same directory, which is the whole API.
func signIn(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }

// forbiddenPage replaces the web UI for a caller that may not load it.
const forbiddenPage = `<!DOCTYPE html>
<html lang="en"><meta charset="utf-8"><title>Permission denied</title>
<h1>Permission denied</h1><p>%s.</p><p>Sign in as another user, or ask an administrator for the role.</p></html>
`

// forbid sends err in the format that the client expects.
func (a *accessControl) forbid(w http.ResponseWriter, r *http.Request, err error) {
	switch {
	case isGRPC(r):
		writeGRPCStatus(w, codes.PermissionDenied, err)
	case r.Method == http.MethodGet && strings.HasPrefix(r.Header.Get("Accept"), "text/html"):
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, forbiddenPage, html.EscapeString(err.Error()))
	default:
		httputil.SetCORS(w, a.site.CORSOrigin, r)
		httpapi.RespondError(w, httpapi.Error{Err: err, Code: http.StatusForbidden})
	}
}

// writeGRPCStatus ends a gRPC call. A response without a body carries the status in its header.
func writeGRPCStatus(w http.ResponseWriter, code codes.Code, err error) {
	w.Header().Set("Content-Type", "application/grpc")
	w.Header().Set("Grpc-Status", strconv.Itoa(int(code)))
	w.Header().Set("Grpc-Message", url.PathEscape(err.Error()))
}

// logAdminCall logs a call before it runs, so that the line exists even if the call takes hours or
// crashes the node.
func (a *accessControl) logAdminCall(r *http.Request, caller web.Caller, code int) {
	clip := func(s string) string { return s[:min(len(s), maxLoggedText)] }
	attrs := []any{"caller", caller.String(), "method", clip(r.Method), "path", clip(r.URL.Path), "client", r.RemoteAddr}
	if r.URL.RawQuery != "" {
		attrs = append(attrs, "query", clip(r.URL.RawQuery))
	}
	// The nearest proxy adds the last value. A client can forge the others.
	if proxied := r.Header.Values("X-Forwarded-For"); len(proxied) > 0 {
		attrs = append(attrs, "forwarded_for", clip(proxied[len(proxied)-1]))
	}
	if code == http.StatusOK {
		a.logger.Info("Admin call received", attrs...)
	} else {
		a.logger.Warn("Admin call denied", append(attrs, "status", code)...)
	}
}

// RolesWarning returns a warning if the reachable members enforce different roles, and otherwise "".
func RolesWarning(members []peers.Status) string {
	var each []string
	distinct := map[string]bool{}
	for _, m := range members {
		if m.Role != peers.RoleUnreachable {
			hash := protocol.RolesHashField.Get(m).Or("no roles")
			distinct[hash] = true
			each = append(each, m.ID+": "+hash)
		}
	}
	if len(distinct) < 2 {
		return ""
	}
	return fmt.Sprintf("the nodes enforce different roles (%s); give all nodes the same --web.roles.file", strings.Join(each, ", "))
}

// isOperator reports whether the caller is trusted with other users' queries; see restrictQueries.
func (a *accessControl) isOperator(r *http.Request) bool {
	access := a.callerAccess(r)
	return access.AdminRole && (access.AdminAPI || a.opts.Policy != nil)
}

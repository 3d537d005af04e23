// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster/requirement"
)

var errUnverified = errors.New("this node has not heard from its cluster yet which receivers and protections it needs; " +
	"/-/ready says what it waits for")

var (
	// restartPaths are those with which "deucalion restart" finishes turning on a protection.
	restartPaths = []string{"/api/v1/cluster", "/api/v1/admin/cluster/restart_node"}

	// dataPrefixes cover the paths that can reveal or change the data of the cluster.
	dataPrefixes = []string{"/api/", "/federate", "/consoles/", "/config/v1/", "/prometheus/config/v1/"}
	// setupPrefixes are the exceptions, which an operator needs on a node that cannot join.
	setupPrefixes = []string{
		"/api/v1/cluster", "/api/v1/features", "/api/v1/notifications", "/api/v1/sign_in", "/api/v1/admin/config/override",
		"/api/v1/status/buildinfo", "/api/v1/status/flags", "/api/v1/status/runtimeinfo", "/api/v1/status/walreplay",
	}
)

// enforceRequirements responds with 503 where a missing receiver or protection would lose or expose
// data. It precedes authorize, because a node that has roles but has lost its users would deny every
// sender, and senders drop their samples after status 403.
func (a *API) enforceRequirements(next http.Handler) http.Handler {
	prefix := a.site.prefix()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		verdict := a.cluster.Requirements()
		if verdict == (requirement.Verdict{}) || !isRefused(verdict, r, prefix) {
			next.ServeHTTP(w, r)
			return
		}
		err := verdict.Err()
		if err == nil {
			err = errUnverified
		}
		if isGRPC(r) {
			writeGRPCStatus(w, codes.Unavailable, err)
			return
		}
		w.Header().Set(httpapi.HeaderNode, a.id)
		readgate.NotReady(w, err, "Service Unavailable\n"+err.Error()+"\n")
	})
}

func isRefused(v requirement.Verdict, r *http.Request, prefix string) bool {
	rule, _ := ruleFor(r, prefix)
	path := strings.TrimPrefix(r.URL.Path, prefix)
	hasPrefix := func(p string) bool { return strings.HasPrefix(path, p) }
	switch {
	case rule.Roles == web.Write:
		return true
	case isGRPC(r):
		return (v.Lacking|v.Unverified)&requirement.Protections != 0
	case rule.HealthCheck, path == "/metrics": // The alert for this state needs the metrics.
		return false
	case v.Lacking&requirement.Protections != 0:
		return !v.WasOpen || !slices.Contains(restartPaths, path)
	case v.Unverified&requirement.Protections != 0:
		return slices.ContainsFunc(dataPrefixes, hasPrefix) && !slices.ContainsFunc(setupPrefixes, hasPrefix)
	}
	return false
}

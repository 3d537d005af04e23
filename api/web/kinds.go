// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"net/http"
	"path"
	"strings"
)

// kind is a class of requests that has its own share of the connection limit. Requests of one kind
// tend to pile up together: writes without a leader, and queries behind expensive ones.
type kind int

const (
	kindOther  kind = iota // Rules, targets, federation and the web UI.
	kindWrite              // Remote write and OTLP.
	kindQuery              // Reads of samples and labels.
	kindAdmin              // Admin calls, some of which run for hours.
	kindStatus             // What an operator needs to find and end an overload.
	kindHealthCheck
	kinds // The number of kinds.
)

const (
	// shareDivisor sets the part of the limit that each kind can always use.
	shareDivisor = 8
	// minOperatorShare lets operators work with any limit.
	minOperatorShare = 16
)

// kindOf classifies a request by the end of its path, which does not depend on the route prefix.
func kindOf(r *http.Request) kind {
	p := r.URL.Path
	_, route, inAPI := strings.Cut(p, "/api/v1/")
	first, _, _ := strings.Cut(route, "/")
	switch route {
	case "write", "otlp/v1/metrics", "import/prometheus":
		return kindWrite
	case "cluster", "status/active_queries", "status/top_queries", "admin/queries/cancel":
		return kindStatus
	}
	switch first {
	case "query", "query_range", "query_exemplars", "query_cost", "query_range_cost", "series", "labels", "label", "search", "read", "export":
		return kindQuery
	case "admin":
		return kindAdmin
	}
	switch path.Dir(p) {
	case "/thanos.Query", "/thanos.Store":
		return kindQuery
	case "/prometheus.Admin":
		return kindAdmin
	}
	onlyReads := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case inAPI:
		return kindOther
	case onlyReads && (strings.HasSuffix(p, "/-/healthy") || strings.HasSuffix(p, "/ready")):
		return kindHealthCheck
	case strings.HasSuffix(p, "/metrics"):
		return kindStatus
	case strings.Contains(p, "/api/v2/admin/"), strings.Contains(p, "/debug/"), strings.HasSuffix(p, "/-/reload"), strings.HasSuffix(p, "/-/quit"):
		return kindAdmin
	}
	return kindOther
}

// IsMonitoring reports whether r asks for the health, metrics or status of the node itself.
func IsMonitoring(r *http.Request) bool {
	k := kindOf(r)
	return k == kindHealthCheck || k == kindStatus
}

// Share returns the number of connections that each kind of request can always use.
func Share(limit int) int { return max(limit/shareDivisor, 1) }

// admits reports whether a request of kind k is served. own is the number of connections that are
// being served for this kind, and total that for all kinds. Both include the request's connection.
//
// Each kind can use its share even beyond the limit, so no kind can lock out another. Health checks
// have no limit, so that a busy node is not mistaken for a dead one.
func (k kind) admits(own, total, limit int) bool {
	share := Share(limit)
	if k == kindAdmin || k == kindStatus {
		share = max(share, minOperatorShare)
	}
	switch {
	case k == kindHealthCheck, own <= share:
		return true
	case k == kindWrite && own > limit-share:
		return false
	}
	return total <= limit
}

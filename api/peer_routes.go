// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"

	"github.com/deucaliondb/deucalion/api/encoding"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/targets"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// maxConcurrentPeerRequests limits how many requests from other nodes are served at once.
const maxConcurrentPeerRequests = 4

// peerHandler serves other nodes' requests for state that is not replicated: each node scrapes its
// own targets, and only one node evaluates rules. The paths are under /api/v1. No other paths are
// served, because peer requests bypass the authentication in the web configuration.
func (a *API) peerHandler() http.Handler {
	limited := http.StripPrefix("/api/v1", httpapi.LimitConcurrency(maxConcurrentPeerRequests, a.local))
	mux := http.NewServeMux()
	a.queryLists.PeerRoutes(mux)
	a.admin.PeerRoutes(mux)
	mux.HandleFunc("GET /api/v1"+protocol.DenyCountsRoute, a.ownDenyCounts)
	mux.Handle("GET /api/v1"+protocol.MetricUsageRoute, limited)
	for path := range targets.Paths() {
		serve := a.gate.WhenReady(a.scheduler.InTurns(maxConcurrentPeerRequests, a.targets.ServeOwn))
		mux.Handle("GET /api/v1"+path, http.StripPrefix("/api/v1", serve))
	}
	for _, path := range ruleRoutes {
		list := a.scheduler.InTurns(maxConcurrentLists, encoding.WithPooledGzip(limited.ServeHTTP))
		mux.Handle("GET /api/v1"+path, a.ruleLists.requireRuleEvaluator(list))
	}
	mux.Handle("GET /api/v1/rule_sources", a.ruleLists.requireRuleEvaluator(limited))
	mux.Handle("GET /api/v1"+protocol.RuleFileGroupsRoute, limited)
	return mux
}

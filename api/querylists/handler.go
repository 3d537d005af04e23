// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package querylists lists and cancels the queries of all nodes. Operators need it during an
// overload, so it waits for no query slot, memory reservation or quorum.
package querylists

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

const (
	defaultTopQueries = 20
	// MaxConcurrentRankings is the limit on concurrent calls of Top that bounds their memory.
	MaxConcurrentRankings = 4
)

// Handler serves the lists of queries. Its caller must restrict them to operators.
type Handler struct {
	recorder *querystats.Recorder
	nodes    *fanout.Nodes
	rpc      transport.PeerHTTP
}

// New returns a Handler. recorder has the queries of this node.
func New(recorder *querystats.Recorder, nodes *fanout.Nodes, rpc transport.PeerHTTP) *Handler {
	return &Handler{recorder: recorder, nodes: nodes, rpc: rpc}
}

// PeerRoutes registers the handlers for the queries of this node.
func (h *Handler) PeerRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /api/v1"+protocol.ActiveQueriesRoute, func(w http.ResponseWriter, _ *http.Request) {
		httpapi.Respond(w, h.recorder.Active())
	})
	mux.HandleFunc("GET /api/v1"+protocol.QueryTotalsRoute, func(w http.ResponseWriter, r *http.Request) {
		period, _, _ := rankingParams(r) // The sender has validated them.
		httpapi.Respond(w, h.recorder.Totals(period))
	})
	mux.HandleFunc("GET /api/v1"+protocol.LongQueriesRoute, func(w http.ResponseWriter, _ *http.Request) {
		httpapi.Respond(w, h.recorder.LongQueries())
	})
	mux.HandleFunc("POST /api/v1"+protocol.CancelQueryRoute, func(w http.ResponseWriter, r *http.Request) {
		query, found := h.recorder.Cancel(r.FormValue("id"))
		if !found {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		httpapi.WriteJSON(w, http.StatusOK, query)
	})
}

// Active serves /status/active_queries.
func (h *Handler) Active(w http.ResponseWriter, r *http.Request) {
	lists, warnings, err := gatherQueries[querystats.ActiveList](h, r, protocol.ActiveQueriesRoute)
	if err != nil {
		httpapi.RespondError(w, err)
		return
	}
	all, omitted := []querystats.Active{}, 0
	for _, list := range lists {
		all = append(all, list.Queries...)
		omitted += list.Omitted
	}
	if omitted > 0 {
		warnings = append(warnings, fmt.Sprintf("too many active queries: %d are not listed", omitted))
	}
	querystats.SortActive(all)
	httpapi.Respond(w, all, warnings...)
}

// Top serves /status/top_queries.
func (h *Handler) Top(w http.ResponseWriter, r *http.Request) {
	period, n, err := rankingParams(r)
	if err != nil {
		httpapi.RespondError(w, httpapi.BadData(err))
		return
	}
	totals, warnings, err := gatherQueries[querystats.Totals](h, r, protocol.QueryTotalsRoute)
	if err != nil {
		httpapi.RespondError(w, err)
		return
	}
	if httpapi.DurationOrZero(r.FormValue("maxLifetime")) > period {
		warnings = append(warnings, "the rankings cover only the last hour")
	}
	httpapi.Respond(w, querystats.Rank(totals, period, n), warnings...)
}

// rankingParams parses the parameters of top_queries, and lowers them to their limits.
func rankingParams(r *http.Request) (period time.Duration, n int, err error) {
	period, n = querystats.DefaultLifetime, defaultTopQueries
	lifetime, topN := r.FormValue("maxLifetime"), r.FormValue("topN")
	if lifetime != "" {
		period = httpapi.DurationOrZero(lifetime)
	}
	if topN != "" {
		n, err = strconv.Atoi(topN)
	}
	switch {
	case period == 0:
		return 0, 0, fmt.Errorf(`invalid parameter "maxLifetime": %q is not a positive duration such as 10m`, lifetime)
	case err != nil, n < 1:
		return 0, 0, fmt.Errorf(`invalid parameter "topN": %q is not a positive integer`, topN)
	}
	return min(period, querystats.MaxLifetime), min(n, querystats.MaxTopN), nil
}

// gatherQueries returns the response of each node, and a warning for each member that sent none.
func gatherQueries[T any](h *Handler, r *http.Request, path string) (lists []T, warnings []string, _ error) {
	responses, failures, err := h.nodes.Gather(r, path, h.nodes.All())
	for _, failure := range failures {
		warnings = append(warnings, "missing the queries of "+failure.Error())
	}
	lists = make([]T, len(responses))
	for i, response := range responses {
		err = errors.Join(err, json.Unmarshal(response, &lists[i]))
	}
	return lists, warnings, err
}

// Cancel serves /admin/queries/cancel.
func (h *Handler) Cancel(w http.ResponseWriter, r *http.Request) {
	id := strings.TrimSpace(r.FormValue("id"))
	node, _, ok := querystats.ParseID(id)
	if !ok || len(r.Form["id"]) != 1 {
		httpapi.RespondError(w, httpapi.BadData(errors.New(`invalid parameter "id": provide the ID of one active query, such as n1-5f0c2a9be3d14c07`)))
		return
	}
	query, err := h.cancelOn(r.Context(), node, id)
	switch {
	case err != nil:
		httpapi.RespondError(w, fmt.Errorf("node %s has not confirmed that query %s is canceled: %w", node, id, err))
	case query == nil:
		httpapi.RespondError(w, httpapi.Error{Err: fmt.Errorf("no active query has the ID %q; it may have finished", id), Code: http.StatusNotFound})
	default:
		httpapi.Respond(w, query)
	}
}

// cancelOn asks a node to cancel a query. It returns nil if the node or the query does not exist.
func (h *Handler) cancelOn(ctx context.Context, node, id string) (query *querystats.Active, _ error) {
	if !slices.Contains(h.nodes.All(), node) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, fanout.Timeout)
	defer cancel()
	resp, err := h.rpc.AskPeer(ctx, node, http.MethodPost, "/api/v1"+protocol.CancelQueryRoute+"?id="+url.QueryEscape(id), nil, http.NoBody)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		err = json.NewDecoder(resp.Body).Decode(&query)
		return query, err
	case http.StatusNotFound:
		return nil, nil
	}
	return nil, errors.New(resp.Status)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/api/encoding"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const (
	// peerTimeout limits the wait for another node's response.
	peerTimeout = 5 * time.Second
	// maxPeerResponseBytes limits the size of one node's response.
	maxPeerResponseBytes = 256 << 20
	// peerResponseExpansion is the memory needed per byte of a node's response, which is decoded,
	// merged and encoded again.
	peerResponseExpansion = 8
	// maxConcurrentPeerRequests limits how many requests from other nodes are served at once.
	maxConcurrentPeerRequests = 4
)

// peerHandler serves other nodes' requests for state that is not replicated: each node scrapes its
// own targets, and only one node evaluates rules. The paths are under /api/v1. No other paths are
// served, because peer requests bypass the authentication in the web configuration.
func (a fanout) peerHandler() http.Handler {
	limited := http.StripPrefix("/api/v1", httpapi.LimitConcurrency(maxConcurrentPeerRequests, a.local))
	mux := http.NewServeMux()
	queryLists(a).peerRoutes(mux)
	admin(a).snapshotPeerRoutes(mux)
	mux.HandleFunc("GET /api/v1"+denyCountsPath, a.ownDenyCounts)
	mux.Handle("GET /api/v1"+metricUsagePath, limited)
	for path := range targetRoutes {
		mux.Handle("GET /api/v1"+path, a.ownTargets())
	}
	for _, path := range ruleRoutes {
		list := a.scheduler.InTurns(maxConcurrentLists, encoding.WithPooledGzip(limited.ServeHTTP))
		mux.Handle("GET /api/v1"+path, a.requireRuleEvaluator(list))
	}
	mux.Handle("GET /api/v1/rule_sources", a.requireRuleEvaluator(limited))
	mux.Handle("GET /api/v1"+fileGroupsPath, limited)
	return mux
}

// fanout sends a request to all nodes and collects their responses.
type fanout struct{ *API }

// gather forwards r to the given nodes, and returns the data fields of their responses. path is the
// path of r below /api/v1. See askAll for failures.
func (a fanout) gather(r *http.Request, path string, ids []string) (responses []json.RawMessage, failures []nodeError, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), peerTimeout)
	defer cancel()
	return askAll(ids, func(id string) (json.RawMessage, error) { return a.fetch(ctx, id, path, r.URL.RawQuery) })
}

// nodeError is the failure of a request to one node.
type nodeError struct {
	id    string
	cause error
}

func (e nodeError) Error() string { return fmt.Sprintf("node %s: %v", e.id, e.cause) }
func (e nodeError) Unwrap() error { return e.cause }

// askAll calls ask for all nodes in parallel, and returns the responses in the order of ids. It
// returns a failure for each node that failed, and an error if all of them failed.
func askAll[T any](ids []string, ask func(id string) (T, error)) (responses []T, failures []nodeError, err error) {
	data, errs := peers.AskAll(ids, ask)
	for i, id := range ids {
		if errs[i] == nil {
			responses = append(responses, data[i])
			continue
		}
		failure := nodeError{id, errs[i]}
		failures = append(failures, failure)
		errs[i] = failure
	}
	if len(responses) == 0 {
		return nil, nil, combineErrors(errs)
	}
	return responses, failures, nil
}

// members returns the IDs of the live nodes, starting with this node.
func (a fanout) members() []string {
	ids := []string{a.id}
	for _, m := range a.cluster.Roster.Members() {
		if m.ID != a.id {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids[1:])
	return ids
}

// fetch requests path from one node, which may be this one. It returns API errors as httpapi.Error.
func (a fanout) fetch(ctx context.Context, id, path, query string) (json.RawMessage, error) {
	resp, err := a.cluster.RPC.AskPeer(ctx, id, http.MethodGet, "/api/v1"+path+"?"+query, nil, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(readbudget.Reader(ctx, io.LimitReader(resp.Body, maxPeerResponseBytes), peerResponseExpansion))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, peerError(resp.StatusCode, body)
	}
	var response decoded[json.RawMessage]
	err = json.Unmarshal(body, &response)
	// Queries can select targets by URLs with passwords.
	return redact.Targets(response.Data), err
}

// peerStatusError is the HTTP status of a node's response that holds no API error.
type peerStatusError int

func (e peerStatusError) Error() string { return fmt.Sprintf("%d %s", int(e), http.StatusText(int(e))) }

// peerError returns the error in a node's response. It returns API errors as httpapi.Error.
func peerError(status int, body []byte) error {
	var response httpapi.Envelope
	if json.Unmarshal(body, &response) != nil || response.Error == "" {
		// This is not an API error. For example, the node is not ready.
		return peerStatusError(status)
	}
	return httpapi.Error{Err: errors.New(response.Error), Code: status, Type: response.ErrorType}
}

// combineErrors returns the error for a request that failed on all nodes: the first admission or
// client error if there is one, and otherwise a 503 with all errors.
func combineErrors(errs []error) error {
	for _, err := range errs {
		if admissionErr := (*readbudget.Error)(nil); errors.As(err, &admissionErr) {
			return admissionErr
		}
		if apiErr := (httpapi.Error{}); errors.As(err, &apiErr) && apiErr.Code < http.StatusInternalServerError {
			return apiErr
		}
	}
	return httpapi.Error{Err: errors.Join(errs...), Code: http.StatusServiceUnavailable, RetryAfter: "1"}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/prometheus/util/httputil"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// Ruler evaluates rules and sends alerts to Alertmanagers. It is active on one node at a time.
type Ruler interface {
	v1.RulesRetriever
	v1.AlertmanagerRetriever
	// Evaluates returns nil if this node evaluates the rules, as confirmed by a quorum after the
	// call began.
	Evaluates(ctx context.Context) error
}

// ruleTimeout limits the wait for the node that evaluates rules.
const ruleTimeout = 10 * time.Second

// ruleRoutes are the routes served by the node that evaluates rules.
var ruleRoutes = []string{"/rules", "/alerts", "/alertmanagers"}

// forwardHeaders are the request headers that are forwarded to that node.
var forwardHeaders = []string{"Accept", "Accept-Encoding", "Origin"}

// serveOrForwardRules wraps a handler for one of ruleRoutes. It runs the handler if this node
// evaluates the rules, and forwards the request to the leader otherwise.
func (a *API) serveOrForwardRules(next http.HandlerFunc) http.HandlerFunc {
	return a.whenReady(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancelCause(r.Context())
		defer cancel(nil)
		timeout := time.AfterFunc(ruleTimeout, func() { cancel(context.DeadlineExceeded) })
		defer timeout.Stop()
		if a.cfg.Ruler.Evaluates(ctx) == nil {
			w.Header().Set(headerNode, a.id)
			next(w, r)
			return
		}
		if err := a.forwardToLeader(ctx, timeout, w, r); err != nil {
			httputil.SetCORS(w, a.cfg.Site.CORSOrigin, r)
			respondError(w, err)
		}
	})
}

// forwardToLeader proxies r to the leader. timeout cancels ctx unless it is stopped, which happens
// when the response header arrives; copying the body has no time limit. If forwardToLeader returns
// an error, nothing has been written to w.
func (a *API) forwardToLeader(ctx context.Context, timeout *time.Timer, w http.ResponseWriter, r *http.Request) error {
	leader, ok := a.cfg.Cluster.Leader()
	if !ok {
		return errors.New("no leader: rules are not being evaluated")
	}
	if leader == a.id {
		return errors.New("leader has not started evaluating rules yet")
	}
	header := http.Header{}
	for _, name := range forwardHeaders {
		if v := r.Header.Values(name); len(v) > 0 {
			header[name] = v
		}
	}
	path := r.URL.Path[strings.LastIndex(r.URL.Path, "/"):] // Strip the route prefix and /api/v1.
	resp, err := a.cfg.Cluster.AskPeer(ctx, leader, http.MethodGet, "/api/v1"+path+"?"+r.URL.RawQuery, header, nil)
	if err != nil {
		return fmt.Errorf("forward to leader %s: %w", leader, err)
	}
	defer resp.Body.Close()
	timeout.Stop()
	for name, values := range resp.Header {
		w.Header()[name] = values
	}
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, resp.Body); err != nil {
		// Abort, so that the client cannot mistake a partial response for a complete one.
		panic(http.ErrAbortHandler)
	}
	return nil
}

// requireRuleEvaluator wraps a handler for rule requests that other nodes have forwarded. It fails
// if this node does not evaluate the rules, and never forwards a request again.
func (a *API) requireRuleEvaluator(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), ruleTimeout)
		defer cancel()
		w.Header().Set(headerNode, a.id)
		if err := a.cfg.Ruler.Evaluates(ctx); err != nil {
			respondError(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/util/httputil"

	"github.com/deucaliondb/deucalion/api/encoding"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// maxConcurrentLists limits how many lists one of Prometheus's handlers builds at once.
const maxConcurrentLists = 2

// Ruler evaluates rules and sends alerts to Alertmanagers. It is active on one node at a time.
type Ruler interface {
	readgate.Ruler
	// RuleGroups returns the groups that this node evaluates.
	RuleGroups() []*rules.Group
	// Evaluation fails unless this node evaluates the rules, as confirmed by a quorum after the call
	// began.
	Evaluation(ctx context.Context) (rulestore.Evaluation, error)
}

// ruleRoutes are the routes served by the node that evaluates rules.
var ruleRoutes = []string{"/rules", "/alerts", "/alertmanagers"}

// forwardHeaders are the request headers that are forwarded to that node.
var forwardHeaders = []string{"Accept", "Accept-Encoding", "Origin"}

// evaluationKey is the context key of the rulestore.Evaluation that a request lists.
type evaluationKey struct{}

// rulesFor returns the lists for a request that has passed serveOwnRules.
func rulesFor(ctx context.Context) rulestore.Evaluation {
	return ctx.Value(evaluationKey{}).(rulestore.Evaluation)
}

// ruleLists passes the requests for ruleRoutes to the node that evaluates the rules.
type ruleLists struct {
	id     string
	ruler  Ruler
	leader leaderClient
	gate   *readgate.Gate
	site   *SiteOptions
}

// serveOrForwardRules wraps a handler for one of ruleRoutes. It runs the handler if this node
// evaluates the rules, and forwards the request to the leader otherwise.
func (a *ruleLists) serveOrForwardRules(next http.HandlerFunc) http.HandlerFunc {
	return a.gate.WhenReady(func(w http.ResponseWriter, r *http.Request) {
		err := a.leader.untilAnswered(r.Context(), func(deadline time.Time) error {
			ownErr := a.serveOwnRules(deadline, w, r, next)
			if ownErr == nil {
				return nil
			}
			leader, ok := a.leader.roster.Leader()
			switch {
			case !ok:
				return errors.New("no leader: rules are not being evaluated")
			case leader == a.id:
				return fmt.Errorf("leader has not started evaluating rules yet: %w", ownErr)
			}
			return a.forwardToLeader(deadline, leader, w, r)
		})
		if err != nil {
			httputil.SetCORS(w, a.site.CORSOrigin, r)
			httpapi.RespondError(w, httpapi.Error{Err: err, Code: http.StatusServiceUnavailable, Type: "unavailable", RetryAfter: "1"})
		}
	})
}

// serveOwnRules runs next if a quorum confirms before the deadline that this node evaluates the
// rules. If it returns an error, nothing has been written to w.
func (a *ruleLists) serveOwnRules(deadline time.Time, w http.ResponseWriter, r *http.Request, next http.HandlerFunc) error {
	ctx, cancel := context.WithDeadline(r.Context(), deadline)
	defer cancel()
	evaluation, err := a.ruler.Evaluation(ctx)
	if err != nil {
		return err
	}
	w.Header().Set(httpapi.HeaderNode, a.id)
	if strings.HasSuffix(r.URL.Path, "/alertmanagers") {
		next = a.site.withCORSAndCompression(listAlertmanagers)
	}
	if strings.HasSuffix(r.URL.Path, "/rules") {
		if held := evaluation.HeldRules(); len(held) > 0 {
			next = withHeldRules(held, next)
		}
		if n := evaluation.AwaitingEvaluation(); n > 0 {
			next = withWarning(fmt.Sprintf("node %s has taken over the rules; the health of %s is unknown until the next evaluation",
				a.id, english.Plural(n, "rule group", "")), next)
		}
	}
	next(w, r.WithContext(context.WithValue(r.Context(), evaluationKey{}, evaluation)))
	return nil
}

// withWarning adds a warning to a successful response of one of Prometheus's handlers that has none.
// These handlers write their JSON in one call.
func withWarning(text string, next http.HandlerFunc) http.HandlerFunc {
	return encoding.WithPooledGzip(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Accept-Encoding")
		next(warningWriter{w, text}, r)
	})
}

type warningWriter struct {
	http.ResponseWriter
	text string
}

func (w warningWriter) Write(p []byte) (int, error) {
	fields, isObject := bytes.CutSuffix(p, []byte("}"))
	if !isObject || !bytes.HasPrefix(p, []byte(`{"status":"success"`)) {
		return w.ResponseWriter.Write(p)
	}
	if n, err := w.ResponseWriter.Write(fields); err != nil {
		return n, err
	}
	quoted, _ := json.Marshal(w.text) // Encoding a string never fails.
	_, err := fmt.Fprintf(w.ResponseWriter, `,"warnings":[%s]}`, quoted)
	return len(p), err
}

// forwardToLeader proxies r to the leader. If it returns an error, nothing has been written to w.
func (a *ruleLists) forwardToLeader(deadline time.Time, leader string, w http.ResponseWriter, r *http.Request) error {
	header := http.Header{}
	for _, name := range forwardHeaders {
		if v := r.Header.Values(name); len(v) > 0 {
			header[name] = v
		}
	}
	path := r.URL.Path[strings.LastIndex(r.URL.Path, "/"):] // Strip the route prefix and /api/v1.
	resp, err := a.leader.ask(r.Context(), deadline, leader, "/api/v1"+path+"?"+r.URL.RawQuery, header)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	// A node can be elected before it serves its API.
	if resp.StatusCode == http.StatusNotFound {
		return fmt.Errorf("leader %s is still starting", leader)
	}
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
func (a *ruleLists) requireRuleEvaluator(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := a.serveOwnRules(time.Now().Add(ruleTimeout), w, r, next.ServeHTTP); err != nil {
			httpapi.RespondError(w, err)
		}
	})
}

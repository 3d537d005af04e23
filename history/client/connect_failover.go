// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// repeatablePosts are the last path elements of the POST endpoints that change nothing, or
// that are idempotent like backfill.
var repeatablePosts = []string{"query", "query_range", "series", "labels", "read", "export", "preview", "digest", "verify", "drop_rules", "backfill"}

var (
	errUnknownRoute  = errors.New("endpoint not found; the node may be older than this command")
	errRejectedLogin = errors.New("the node rejects the credentials; it may have missed a change of the users")
)

// failover sends the requests for its first node to any working node of the same cluster. It stays
// with a node until that node fails, so that a command reads its own writes. Safe for concurrent
// use.
type failover struct {
	nodes []*Server
	warn  func(error)
	// warned maps each node that was skipped to the cause in its last warning.
	warned sync.Map
	// current is the node that was chosen last. failed is set if a request has failed since then.
	current atomic.Pointer[Server]
	failed  atomic.Bool

	cluster    atomic.Value // The ID of the cluster that the command uses. See checkCluster.
	allChecked atomic.Bool  // See checkAllClusters.
}

func newFailover(nodes []*Server, warn func(error)) *Server {
	return &Server{URL: nodes[0].URL, cfg: nodes[0].cfg, Client: &http.Client{
		Transport: &failover{nodes: nodes, warn: warn},
		// The client of each node has already followed the redirects that it allows.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// RoundTrip sends req to each node at most once.
func (f *failover) RoundTrip(req *http.Request) (*http.Response, error) {
	repeatable := req.Method == http.MethodGet || req.Method == http.MethodPost && slices.Contains(repeatablePosts, path.Base(req.URL.Path))
	changesData := !repeatable || path.Base(req.URL.Path) == "backfill"
	failure := &failoverError{summary: "no node could serve the request", nodes: f.nodes, errs: map[*Server]error{}}
	untried, body := slices.Clone(f.nodes), req.Body
	var refusal *http.Response
	for {
		node := f.current.Load()
		// A change has only one attempt, so the node is probed first.
		if !repeatable || f.failed.Load() || !slices.Contains(untried, node) {
			node = f.choose(req.Context(), untried, failure.errs)
		}
		if node == nil {
			closeBody(body)
			if refusal != nil && failure.cause == nil {
				return refusal, nil
			}
			return nil, failure
		}
		if changesData {
			if err := f.checkAllClusters(req.Context(), node); err != nil {
				closeBody(body)
				return nil, err
			}
		}
		resp, rejected, err := f.attempt(node, f.retarget(req, node, body), repeatable)
		canResend := body == nil || req.GetBody != nil
		switch {
		case err != nil:
			f.failed.Store(true)
			failure.errs[node], failure.cause = err, err
		case canResend && isUnknownRoute(resp):
			refusal, rejected = resp, true
			failure.errs[node] = errUnknownRoute
		case canResend && resp.StatusCode == http.StatusUnauthorized:
			refusal, rejected = resp, true
			failure.errs[node] = errRejectedLogin
			bufferBody(resp)
		default:
			return resp, nil
		}
		if !repeatable && !rejected {
			failure.summary = "the request may have taken effect, so it was not sent to another node"
			return nil, failure
		}
		if req.Context().Err() != nil || !canResend {
			return nil, failure
		}
		if body != nil {
			if body, err = req.GetBody(); err != nil {
				return nil, err
			}
		}
		untried = slices.DeleteFunc(untried, func(s *Server) bool { return s == node })
	}
}

// closeBody closes the body of a request that is not sent, as a RoundTripper must.
func closeBody(body io.Closer) {
	if body != nil {
		_ = body.Close()
	}
}

// isUnknownRoute reports whether resp is the 404 of a node's router, which has not run a handler.
func isUnknownRoute(resp *http.Response) bool {
	return resp.StatusCode == http.StatusNotFound && string(bufferBody(resp)) == "404 page not found\n"
}

// bufferBody reads the body of resp, so that the caller can read the response or drop it.
func bufferBody(resp *http.Response) []byte {
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxBytes)) // The status matters more than a read error.
	resp.Body = io.NopCloser(bytes.NewReader(text))
	return text
}

// retarget returns a copy of req for node, which may have another route prefix.
func (f *failover) retarget(req *http.Request, node *Server, body io.ReadCloser) *http.Request {
	prefix := path.Join("/", f.nodes[0].URL.EscapedPath())
	base := *node.URL
	base.Path, base.RawQuery = cmp.Or(base.Path, "/"), req.URL.RawQuery
	out := req.Clone(req.Context())
	out.URL, out.Host, out.Body = base.JoinPath(strings.TrimPrefix(req.URL.EscapedPath(), prefix)), "", body
	return out
}

// attempt sends req to one node. With an error, rejected reports that the node has certainly not
// acted on the request.
func (f *failover) attempt(node *Server, req *http.Request, repeatable bool) (_ *http.Response, rejected bool, _ error) {
	resp, err := node.doWatched(req, func() { f.failed.Store(true) })
	if err != nil {
		network, ok := errors.AsType[*net.OpError](err)
		return nil, ok && network.Op == "dial", err
	}
	if resp, err = progress.Await(req.Context(), resp); err != nil {
		return nil, false, err
	}
	switch resp.StatusCode {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		f.failed.Store(true)
		// Only the readiness check in front of the handlers sets this header.
		rejected = resp.Header.Get("X-Prometheus-Stopping") != ""
		if repeatable || rejected {
			defer resp.Body.Close()
			return nil, rejected, ResponseError(resp)
		}
	}
	// A JSON response is read here, so that another node can replace one that breaks off. The
	// callers retry transfers of blocks themselves.
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "application/json") {
		defer resp.Body.Close()
		text, err := io.ReadAll(io.LimitReader(resp.Body, maxBytes))
		if err != nil {
			return nil, false, err
		}
		resp.Body = io.NopCloser(bytes.NewReader(text))
	}
	return resp, false, nil
}

// CloseIdleConnections is called by the http.Client method of the same name.
func (f *failover) CloseIdleConnections() {
	for _, node := range f.nodes {
		node.Client.CloseIdleConnections()
	}
}

// failoverError lists the outcome of a request on every node.
type failoverError struct {
	summary string
	nodes   []*Server
	errs    map[*Server]error
	cause   error // The error of the last attempt, or nil if no node responded to a probe.
}

func (e *failoverError) Error() string {
	lines := []string{e.summary + ":"}
	for _, node := range e.nodes {
		lines = append(lines, node.describe(cmp.Or(e.errs[node], errors.New("not tried"))))
	}
	return strings.Join(lines, "\n  ")
}

// Unwrap lets Retrier decide whether the failure is transient.
func (e *failoverError) Unwrap() error { return cmp.Or(e.cause, e.errs[e.nodes[0]]) }

// describe returns the address of s with an error and its remedy.
func (s *Server) describe(err error) string {
	return fmt.Sprintf("%s: %s", s.URL, withoutRequest(s.Explain(err)))
}

// withoutRequest returns the text of err without the method and URL that http.Client adds.
func withoutRequest(err error) string {
	if request, ok := errors.AsType[*url.Error](err); ok {
		return strings.Replace(err.Error(), request.Error(), request.Err.Error(), 1)
	}
	return err.Error()
}

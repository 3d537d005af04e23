// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"time"
)

const (
	// probeDelay is how long a node may take to respond before the next one is also probed. It is
	// also the interval of the probes during a request.
	probeDelay   = time.Second
	probeTimeout = 5 * time.Second
	// hangTimeout is how long a request waits for a node that neither transfers data nor responds to
	// probes. Requests have no timeout here, because a healthy node can need hours for one.
	hangTimeout = 10 * time.Second
)

var (
	errSilent = errors.New("no response to the readiness check")
	// errHung is a network error, so that Retrier treats it like a broken connection.
	errHung = &net.OpError{Op: "read", Err: fmt.Errorf("the node has not responded for %s", hangTimeout)}
)

// CheckReady returns nil if the node at base is ready. It also returns the ID of the node's cluster,
// or "" if the node has reported none.
func CheckReady(ctx context.Context, base Endpoint) (clusterID string, _ error) {
	resp, err := Do(ctx, base, http.MethodGet, "-/ready", nil, nil)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	clusterID = resp.Header.Get(clusterHeader)
	err = ResponseError(resp) // This also drains the body, so that the connection is reused.
	if resp.StatusCode == http.StatusOK {
		return clusterID, nil
	}
	return clusterID, err
}

// probe returns nil if the node is ready.
func (s *Server) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	id, err := CheckReady(ctx, s.Endpoint)
	if id != "" {
		s.reportedID.Store(id)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errSilent
	}
	return err
}

func isResponse(err error) bool { return err == nil || errors.As(err, new(*StatusError)) }

// choose makes one of the candidates the current node, or returns nil if none responds. It records
// the failed probes in errs.
func (f *failover) choose(ctx context.Context, candidates []*Server, errs map[*Server]error) *Server {
	first := slices.Index(candidates, f.current.Load())
	if first < 0 || f.failed.Load() {
		first++
	}
	node := f.findMember(ctx, slices.Concat(candidates[first:], candidates[:first]), errs)
	if node == nil {
		return nil
	}
	f.failed.Store(false)
	if f.current.Swap(node) != node && f.warn != nil {
		for _, other := range f.nodes {
			if other == node || errs[other] == nil {
				continue
			}
			// While no node is ready, a command that retries would repeat this with every request.
			cause := other.describe(errs[other])
			if previous, _ := f.warned.Swap(other, cause); previous != cause {
				f.warn(fmt.Errorf("using %s instead of %s", node.URL, cause))
			}
		}
	}
	return node
}

// findNode returns the first node that is ready. If none is, it returns the first that responds,
// because some commands are meant for a cluster without a quorum or with full disks. A node that is
// starting comes last.
func findNode(ctx context.Context, nodes []*Server, errs map[*Server]error) *Server {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		node *Server
		err  error
	}
	results := make(chan result, len(nodes))
	for started, finished := 0, 0; finished < len(nodes); {
		if started < len(nodes) {
			node := nodes[started]
			started++
			errs[node] = errSilent
			go func() { results <- result{node, node.probe(ctx)} }()
		}
		select {
		case <-time.After(probeDelay):
		case r := <-results:
			finished++
			errs[r.node] = r.err
			if r.err == nil {
				return r.node
			}
		}
	}
	var starting *Server
	for _, node := range nodes {
		switch {
		case StartProgress(errs[node]) != nil:
			starting = cmp.Or(starting, node)
		case isResponse(errs[node]):
			return node
		}
	}
	return starting
}

// doWatched sends req, and cancels it if the node hangs before the response body is closed. It calls
// broken if that body cannot be read.
func (s *Server) doWatched(req *http.Request, broken func()) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	hung := time.AfterFunc(hangTimeout, func() { cancel(errHung) })
	alive := func() { hung.Reset(hangTimeout) }
	go func() {
		defer hung.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(probeDelay):
			}
			if isResponse(s.probe(ctx)) {
				alive()
			}
		}
	}()
	cause := func(err error) error {
		if errors.Is(context.Cause(ctx), errHung) { // HTTP/2 only reports a cancellation.
			return errHung
		}
		return err
	}
	req = req.WithContext(ctx)
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = watchedBody{req.Body, alive, cause, func() {}}
	}
	resp, err := s.Client.Do(req)
	if err != nil {
		cancel(nil)
		return nil, cause(err)
	}
	failed := func(err error) error {
		broken()
		return cause(err)
	}
	resp.Body = watchedBody{resp.Body, alive, failed, func() { cancel(nil) }}
	return resp, nil
}

// watchedBody reports the progress of a transfer, which can starve the probes on a slow link.
type watchedBody struct {
	body     io.ReadCloser
	progress func()
	failed   func(error) error
	closed   func()
}

func (b watchedBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	if err != nil && err != io.EOF {
		return n, b.failed(err)
	}
	b.progress()
	return n, err
}

func (b watchedBody) Close() error {
	defer b.closed()
	return b.body.Close()
}

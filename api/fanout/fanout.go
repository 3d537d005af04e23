// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fanout sends a request of the API to several nodes, and collects their responses and
// failures. It serves the endpoints whose state is not replicated.
package fanout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const (
	// Timeout limits the wait for another node's response.
	Timeout = 5 * time.Second
	// MaxResponseBytes limits the size of one node's response.
	MaxResponseBytes = 256 << 20
	// peerResponseExpansion is the memory needed per byte of a node's response, which is decoded,
	// merged and encoded again.
	peerResponseExpansion = 8
)

// Roster is the part of *cluster.Roster that lists the nodes.
type Roster interface {
	Members() []cluster.Member
	Servers() []string
}

// Nodes sends requests to the nodes of a cluster, including this one.
type Nodes struct {
	self   string
	roster Roster
	rpc    transport.PeerHTTP
}

// New returns the Nodes of the cluster in which this node has the ID self.
func New(self string, roster Roster, rpc transport.PeerHTTP) *Nodes {
	return &Nodes{self: self, roster: roster, rpc: rpc}
}

// Gather forwards r to the given nodes, and returns the data fields of their responses. path is the
// path of r below /api/v1. See AskAll for failures.
func (n *Nodes) Gather(r *http.Request, path string, ids []string) (responses []json.RawMessage, failures []NodeError, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), Timeout)
	defer cancel()
	return AskAll(ids, func(id string) (json.RawMessage, error) { return n.Fetch(ctx, id, path, r.URL.RawQuery) })
}

// NodeError is the failure of a request to one node.
type NodeError struct {
	ID    string
	Cause error
}

// Error implements error.
func (e NodeError) Error() string { return fmt.Sprintf("node %s: %v", e.ID, e.Cause) }

// Unwrap returns the cause.
func (e NodeError) Unwrap() error { return e.Cause }

// AskAll calls ask for all nodes in parallel, and returns the responses in the order of ids. It
// returns a failure for each node that failed, and an error if all of them failed.
func AskAll[T any](ids []string, ask func(id string) (T, error)) (responses []T, failures []NodeError, err error) {
	data, errs := peers.AskAll(ids, ask)
	for i, id := range ids {
		if errs[i] == nil {
			responses = append(responses, data[i])
			continue
		}
		failure := NodeError{id, errs[i]}
		failures = append(failures, failure)
		errs[i] = failure
	}
	if len(responses) == 0 {
		return nil, nil, combineErrors(errs)
	}
	return responses, failures, nil
}

// Live returns the IDs of the live nodes, starting with this node.
func (n *Nodes) Live() []string {
	ids := []string{n.self}
	for _, m := range n.roster.Members() {
		if m.ID != n.self {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids[1:])
	return ids
}

// All returns the IDs of all members. It includes those that seem to be down, because a node that
// a query overloads can look like that.
func (n *Nodes) All() []string {
	ids := append(n.Live(), n.roster.Servers()...)
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Fetch requests path from one node, which may be this one. It returns API errors as httpapi.Error.
func (n *Nodes) Fetch(ctx context.Context, id, path, query string) (json.RawMessage, error) {
	resp, err := n.rpc.AskPeer(ctx, id, http.MethodGet, "/api/v1"+path+"?"+query, nil, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(readbudget.Reader(ctx, io.LimitReader(resp.Body, MaxResponseBytes), peerResponseExpansion))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, ResponseError(resp.StatusCode, body)
	}
	var response struct{ Data json.RawMessage }
	err = json.Unmarshal(body, &response)
	// Queries can select targets by URLs with passwords.
	return redact.Targets(response.Data), err
}

// FetchAs is like Nodes.Fetch, and decodes the data.
func FetchAs[T any](ctx context.Context, n *Nodes, node, path, params string) (data T, _ error) {
	response, err := n.Fetch(ctx, node, path, params)
	if err == nil {
		err = json.Unmarshal(response, &data)
	}
	return data, err
}

// peerStatusError is the HTTP status of a node's response that holds no API error.
type peerStatusError int

func (e peerStatusError) Error() string { return fmt.Sprintf("%d %s", int(e), http.StatusText(int(e))) }

// ResponseError returns the error in a node's response. It returns API errors as httpapi.Error.
func ResponseError(status int, body []byte) error {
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

// ErrSilentNode is the cause with which a caller cancels a request that has had no response in time.
var ErrSilentNode = errors.New("timed out waiting for its response")

// WatchBody returns body with a timer that fires if a read blocks for httpapi.StallTimeout.
func WatchBody(body io.ReadCloser, silence *time.Timer) io.ReadCloser {
	return watchedBody{body, silence}
}

type watchedBody struct {
	io.ReadCloser
	silence *time.Timer
}

func (b watchedBody) Read(p []byte) (int, error) {
	b.silence.Reset(httpapi.StallTimeout)
	defer b.silence.Stop()
	return b.ReadCloser.Read(p)
}

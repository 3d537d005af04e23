// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
)

// StatusError is a response with a status other than 200.
type StatusError struct {
	Status string // Such as "502 Bad Gateway".
	Text   string // The start of the body.
}

func (e *StatusError) Error() string { return e.Status }

// ErrUnknownPath is the response of a node that is starting, or whose release lacks the endpoint.
var ErrUnknownPath error = &StatusError{Status: "404 Not Found"}

// ErrShuttingDown makes the handler of an HTTPCall respond with status 503 instead of 500.
var ErrShuttingDown = errors.New("the node is shutting down")

// HTTPCall is like Call, but has another format on the wire, which the previous release relies on:
// it has a path, its errors are status codes, and a Q or A of type struct{} is not sent. Its handler
// may be registered after RPC.Serve.
type HTTPCall[Q, A any] struct {
	path     string
	maxBytes int64
}

// NewHTTPCall returns the HTTPCall at path. A request of more than maxBytes is rejected, and a longer
// response is truncated.
func NewHTTPCall[Q, A any](path string, maxBytes int64) HTTPCall[Q, A] {
	return HTTPCall[Q, A]{path, maxBytes}
}

// Path returns the path of the call.
func (c HTTPCall[Q, A]) Path() string { return c.path }

// Handle registers h as the handler of the call.
func (c HTTPCall[Q, A]) Handle(rpc PeerHTTP, h func(context.Context, Q) (A, error)) {
	rpc.HandlePeers(c.path, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request Q
		if hasBody[Q]() {
			if err := json.NewDecoder(io.LimitReader(r.Body, c.maxBytes)).Decode(&request); err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
				return
			}
		}
		response, err := h(r.Context(), request)
		switch {
		case errors.Is(err, ErrShuttingDown):
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case err != nil:
			http.Error(w, err.Error(), http.StatusInternalServerError)
		case hasBody[A]():
			_ = json.NewEncoder(w).Encode(response) // The peer retries on failure.
		}
	}))
}

// Do makes the call to a node. An error of the handler is a *StatusError. The only time limit is that
// of ctx.
func (c HTTPCall[Q, A]) Do(ctx context.Context, rpc PeerAsker, node string, request Q) (response A, err error) {
	var body []byte
	if hasBody[Q]() {
		body, _ = json.Marshal(request) // The requests have only types that can be encoded.
	}
	body, err = Ask(ctx, rpc, node, c.path, body, c.maxBytes)
	if err != nil || !hasBody[A]() {
		return response, err
	}
	err = json.Unmarshal(body, &response)
	return response, err
}

func hasBody[T any]() bool {
	_, isEmpty := any((*T)(nil)).(*struct{})
	return !isEmpty
}

// Ask returns the first maxBytes of the response body of a node. It uses POST if there is a request
// body, and otherwise GET.
func Ask(ctx context.Context, rpc PeerAsker, node, uri string, body []byte, maxBytes int64) ([]byte, error) {
	method, reader := http.MethodGet, io.Reader(nil)
	if len(body) > 0 {
		method, reader = http.MethodPost, bytes.NewReader(body)
	}
	resp, err := rpc.AskPeer(ctx, node, method, uri, nil, reader)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return io.ReadAll(io.LimitReader(resp.Body, maxBytes))
	case http.StatusNotFound:
		return nil, ErrUnknownPath
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // The status already means failure.
	return nil, &StatusError{resp.Status, strings.TrimSpace(string(text))}
}

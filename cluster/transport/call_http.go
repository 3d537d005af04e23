// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

// This file exchanges JSON with the HTTP endpoints of other nodes. The previous release calls
// those endpoints, so they keep their paths and formats. A new call uses CallJSON instead.

import (
	"bytes"
	"context"
	"encoding/json"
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

// JSONClient calls other nodes. The caller sets the deadline of each call.
type JSONClient struct {
	// AskPeer is RPC.AskPeer.
	AskPeer  func(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error)
	MaxBytes int64 // A longer response is truncated.
}

// Ask returns the response body of node id. It uses POST if there is a request body, and otherwise
// GET.
func (c JSONClient) Ask(ctx context.Context, id, uri string, body []byte) ([]byte, error) {
	method, reader := http.MethodGet, io.Reader(nil)
	if len(body) > 0 {
		method, reader = http.MethodPost, bytes.NewReader(body)
	}
	resp, err := c.AskPeer(ctx, id, method, uri, nil, reader)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return io.ReadAll(io.LimitReader(resp.Body, c.MaxBytes))
	case http.StatusNotFound:
		return nil, ErrUnknownPath
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // The status already means failure.
	return nil, &StatusError{resp.Status, strings.TrimSpace(string(text))}
}

// Call is like Ask, but encodes request and decodes the result into response. Either may be nil.
func (c JSONClient) Call(ctx context.Context, id, uri string, request, response any) error {
	var body []byte
	if request != nil {
		body, _ = json.Marshal(request) // The requests have only types that can be encoded.
	}
	body, err := c.Ask(ctx, id, uri, body)
	if err != nil || response == nil {
		return err
	}
	return json.Unmarshal(body, response)
}

// JSONHandler returns the handler for Call. It rejects a request of more than maxBytes.
func JSONHandler[Request, Response any](maxBytes int64, respond func(Request) Response) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var request Request
		if err := json.NewDecoder(io.LimitReader(r.Body, maxBytes)).Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		_ = json.NewEncoder(w).Encode(respond(request)) // The peer retries on failure.
	}
}

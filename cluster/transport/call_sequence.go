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
)

// Sequence is like Call, but has a sequence of responses.
type Sequence[Q, A any] struct{ name string }

// NewSequence returns the Sequence with the given name.
func NewSequence[Q, A any](name string) Sequence[Q, A] { return Sequence[Q, A]{name} }

// Single returns the call for a request that gets one response, which is the same on the wire.
func (s Sequence[Q, A]) Single() Call[Q, A] { return NewCall[Q, A](s.name) }

// Handle registers h as the handler of the call. It passes each response to send, as an A or as a
// type with some of the fields of A.
func (s Sequence[Q, A]) Handle(rpc *RPC, h func(ctx context.Context, q Q, send func(any) error)) {
	rpc.mux.HandleFunc("POST "+callPrefix+s.name, func(w http.ResponseWriter, r *http.Request) {
		var q Q
		body, err := rpc.readBody(w, r, maxJSON)
		if err == nil {
			err = json.Unmarshal(body, &q)
		}
		if err != nil {
			rpc.writeError(w, err)
			return
		}
		omitDefaultHeaders(w)
		encoder, controller := json.NewEncoder(w), http.NewResponseController(w)
		h(r.Context(), q, func(response any) error {
			if err := encoder.Encode(response); err != nil {
				return err
			}
			return controller.Flush()
		})
	})
}

// Do is like Call.Do, and passes each response to receive, until the sequence ends or receive returns
// false.
func (s Sequence[Q, A]) Do(ctx context.Context, rpc *RPC, node string, request Q, receive func(A) bool) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	responses, err := rpc.post(ctx, node, "", s.name, bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer responses.Close()
	decoder := json.NewDecoder(io.LimitReader(responses, maxReply))
	for isFirst := true; ; isFirst = false {
		var response A
		err := decoder.Decode(&response)
		if errors.Is(err, io.EOF) && !isFirst {
			return nil
		}
		if err != nil || !receive(response) {
			return err
		}
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

// Package protocol declares each call between nodes as a value of one of the types in the files
// call*.go. The serving node registers a handler with Handle, and the calling node uses Do.

import (
	"context"
	"encoding/json"
	"net/http"
)

// Call is an RPC with a request of type Q and a response of type A, both encoded as JSON.
type Call[Q, A any] struct{ binary BinaryCall }

// NewCall returns the Call with the given name.
func NewCall[Q, A any](name string) Call[Q, A] { return Call[Q, A]{NewBinaryCall(name)} }

// Handle registers h as the handler of the call.
func (c Call[Q, A]) Handle(rpc *RPC, h func(context.Context, Q) (A, error)) {
	c.binary.Handle(rpc, maxJSON, func(ctx context.Context, body []byte) ([]byte, error) {
		var q Q
		if err := json.Unmarshal(body, &q); err != nil {
			return nil, err
		}
		a, err := h(ctx, q)
		if err != nil {
			return nil, err
		}
		return json.Marshal(a)
	})
}

// Do makes the call to a node, which may be the local one. Errors reported by the peer wrap
// ErrRemote and, if there is one, the peer's sentinel error. The only time limit is that of ctx.
func (c Call[Q, A]) Do(ctx context.Context, rpc *RPC, node string, request Q) (A, error) {
	return c.do(ctx, rpc, node, "", request)
}

// DoAt is like Do, but calls whichever node has the given address.
func (c Call[Q, A]) DoAt(ctx context.Context, rpc *RPC, address string, request Q) (A, error) {
	return c.do(ctx, rpc, "", address, request)
}

func (c Call[Q, A]) do(ctx context.Context, rpc *RPC, node, address string, request Q) (result A, err error) {
	body, err := json.Marshal(request)
	if err != nil {
		return result, err
	}
	b, err := rpc.callAt(ctx, node, address, c.binary.name, body)
	if err != nil {
		return result, err
	}
	err = json.Unmarshal(b, &result)
	return result, err
}

// BinaryCall is an RPC whose users encode the request and the response themselves, because it is on
// the path of every write or read.
type BinaryCall struct{ name string }

// NewBinaryCall returns the BinaryCall with the given name.
func NewBinaryCall(name string) BinaryCall { return BinaryCall{name} }

// Handle registers h as the handler of the call. Request bodies are limited to maxBody bytes.
func (c BinaryCall) Handle(rpc *RPC, maxBody int64, h func(ctx context.Context, body []byte) ([]byte, error)) {
	rpc.mux.HandleFunc("POST "+callPrefix+c.name, func(w http.ResponseWriter, r *http.Request) {
		body, err := rpc.readBody(w, r, maxBody)
		var out []byte
		if err == nil {
			out, err = h(r.Context(), body)
		}
		if err != nil {
			rpc.writeError(w, err)
			return
		}
		omitDefaultHeaders(w)
		_, _ = w.Write(out)
	})
}

// Do is like Call.Do. An error that does not wrap ErrRemote is a connection error.
func (c BinaryCall) Do(ctx context.Context, rpc *RPC, node string, body []byte) ([]byte, error) {
	return rpc.callAt(ctx, node, "", c.name, body)
}

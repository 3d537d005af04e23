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

// HandleSequence is like HandleJSON for an RPC with a sequence of responses, which h passes to send.
// A sequence of one is the same on the wire as the response of HandleJSON.
func HandleSequence[Q any](c *RPC, name string, h func(ctx context.Context, q Q, send func(any) error)) {
	c.mux.HandleFunc("POST "+callPrefix+name, func(w http.ResponseWriter, r *http.Request) {
		var q Q
		body, err := c.readBody(w, r, maxJSON)
		if err == nil {
			err = json.Unmarshal(body, &q)
		}
		if err != nil {
			c.writeError(w, err)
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

// CallSequence is like CallJSON, and passes each response to receive, until the sequence ends or
// receive returns false.
func CallSequence[A any](ctx context.Context, c *RPC, node, name string, request any, receive func(A) bool) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	responses, err := c.post(ctx, node, "", name, bytes.NewReader(body))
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

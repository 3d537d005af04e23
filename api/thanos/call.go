// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api/sidecarpb"
)

// maxErrorBytes limits the message of a gRPC status, because it must fit into the header buffers of
// proxies.
const maxErrorBytes = 2 << 10

// call translates a response of the HTTP API to messages of type M. It does so while the handler
// writes, so that it holds one message in memory instead of a second copy of the list. The decoder
// reads only a few KiB ahead, so the handler holds its reserved memory until the end.
type call[M any] struct {
	out     grpc.ServerStreamingServer[M]
	partial sidecarpb.PartialResponse
	warning func(text string) *M

	in      *jsontext.Decoder
	readErr error
	sendErr error
}

// get requests path from api. translate must read the data field of the response and send it.
func (c *call[M]) get(api http.Handler, path string, params url.Values, translate func()) error {
	var handler sync.WaitGroup
	defer handler.Wait()
	ctx, cancel := context.WithCancel(c.out.Context())
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, path+"?"+params.Encode(), http.NoBody)
	if err != nil {
		return err
	}
	body, pipe := io.Pipe()
	defer body.Close()
	w := &pipeResponse{header: http.Header{}, code: make(chan int, 1), pipe: pipe}
	handler.Go(func() { w.serve(api, r) })
	code := <-w.code
	if code == http.StatusNoContent { // An exemplar query has no selector.
		return nil
	}
	if code != http.StatusOK {
		return errorStatus(code, body)
	}

	var warnings []string
	c.in = jsontext.NewDecoder(body, json.DefaultOptionsV1())
	c.eachField(func(name string) {
		switch name {
		case "data":
			translate()
		case "warnings":
			c.read(&warnings)
		default:
			c.skip()
		}
	})
	if !c.ok() {
		return cmp.Or(c.sendErr, newStatus(codes.Unavailable, "the response of "+path+" was interrupted; retry the request"))
	}
	_, _ = io.Copy(io.Discard, body) // Let the handler finish before its context is canceled.
	if len(warnings) > 0 && c.partial == sidecarpb.PartialResponse_ABORT {
		return newStatus(codes.Unavailable, "partial responses are disabled, and "+path+" is incomplete: "+strings.Join(warnings, "; "))
	}
	for _, text := range warnings {
		c.send(c.warning(text))
	}
	return c.sendErr
}

// ok reports whether all reads and sends have succeeded. After a failure, the loops end and send
// does nothing, so that an entry that was cut off is never sent.
func (c *call[M]) ok() bool { return c.readErr == nil && c.sendErr == nil }

func (c *call[M]) send(m *M) {
	if c.ok() {
		c.sendErr = c.out.Send(m)
	}
}

// read decodes the next value into v.
func (c *call[M]) read(v any) {
	if c.ok() {
		c.readErr = jsonv2.UnmarshalDecode(c.in, v)
	}
}

func (c *call[M]) skip() {
	if c.ok() {
		c.readErr = c.in.SkipValue()
	}
}

func (c *call[M]) readToken() jsontext.Token {
	var token jsontext.Token
	if c.ok() {
		token, c.readErr = c.in.ReadToken()
	}
	return token
}

// eachField calls read for each field of the next object. read must consume the value.
func (c *call[M]) eachField(read func(name string)) {
	c.each(jsontext.KindEndObject, func() { read(c.readToken().String()) })
}

// eachElement calls read for each element of the next array. read must consume the element.
func (c *call[M]) eachElement(read func()) { c.each(jsontext.KindEndArray, read) }

// each calls read until the next object or array ends. Null counts as an empty one.
func (c *call[M]) each(end jsontext.Kind, read func()) {
	first := c.readToken()
	if first.Kind() == jsontext.KindNull {
		return
	}
	for c.ok() && c.in.PeekKind() != end {
		read()
	}
	c.readToken()
}

// errorStatus converts an error response of the HTTP API.
func errorStatus(httpCode int, body io.Reader) error {
	text, _ := io.ReadAll(body) // A part of the text is better than none.
	var response struct{ Error string }
	_ = json.Unmarshal(text, &response) // A node that is not ready responds with plain text.
	code := codes.Internal
	switch httpCode {
	case http.StatusBadRequest:
		code = codes.InvalidArgument
	case http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		code = codes.ResourceExhausted
	case http.StatusServiceUnavailable:
		code = codes.Unavailable
	}
	return newStatus(code, cmp.Or(response.Error, strings.TrimSpace(string(text))))
}

func newStatus(code codes.Code, message string) error {
	return status.Error(code, message[:min(len(message), maxErrorBytes)])
}

// pipeResponse passes the response of a handler to another goroutine.
type pipeResponse struct {
	header  http.Header
	code    chan int // receives the status once
	started sync.Once
	pipe    *io.PipeWriter
}

func (w *pipeResponse) serve(h http.Handler, r *http.Request) {
	defer func() {
		p := recover()
		if p != nil && p != http.ErrAbortHandler {
			panic(p)
		}
		w.WriteHeader(http.StatusOK)
		_ = w.pipe.Close() // After an abort, the reader finds the JSON incomplete.
	}()
	h.ServeHTTP(w, r)
}

func (w *pipeResponse) Header() http.Header { return w.header }

func (w *pipeResponse) WriteHeader(code int) { w.started.Do(func() { w.code <- code }) }

func (w *pipeResponse) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.pipe.Write(p)
}

// SetWriteDeadline ends the response at once, because the handlers set a deadline only to free the
// memory of a read that has stalled or was aborted.
func (w *pipeResponse) SetWriteDeadline(time.Time) error { return w.pipe.Close() }

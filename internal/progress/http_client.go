// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

const (
	// silenceTimeout is how long a server that has begun to report may send nothing.
	silenceTimeout = time.Minute
	// firstResponseTimeout is how long a server may neither read the request nor respond. It is long
	// because a proxy may buffer the reports until the response is complete.
	firstResponseTimeout = time.Hour
	maxLineBytes         = 64 << 10
)

// silenceKey is the context key of the timer that ends a call of DoRequest. A transport that calls
// Await reads all reports before http.Client.Do returns, so the timer has to reach it through the
// request.
type silenceKey struct{}

// DoRequest sends req, and asks for reports. The server's progress counts as progress of the
// request's context. The server decides when the work has stalled, so DoRequest only fails if the
// server falls silent.
func DoRequest(c *http.Client, req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	silence := time.AfterFunc(firstResponseTimeout, func() { cancel(silenceError(firstResponseTimeout)) })
	req = req.Clone(context.WithValue(ctx, silenceKey{}, silence))
	req.Header.Set(requestHeader, "true")
	if req.Body != nil && req.GetBody == nil { // A stream, which can take hours.
		req.Body = upload{req.Body, func() {
			silence.Reset(firstResponseTimeout)
			Tick(ctx)
		}}
	}
	resp, err := c.Do(req)
	silence.Stop()
	if err == nil {
		resp, err = Await(ctx, resp)
	}
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = responseBody{resp.Body, resp.Body, func() { cancel(nil) }}
	return resp, nil
}

// Await reads the reports in resp, if it has any, and returns the real response. DoRequest calls
// it, but so must a transport that acts on the status of a response.
func Await(ctx context.Context, resp *http.Response) (*http.Response, error) {
	if resp.Header.Get("Content-Type") != contentType {
		return resp, nil
	}
	step := Begin(ctx, "", 0, Percent)
	defer step.End()
	body := resp.Body
	silence := time.AfterFunc(silenceTimeout, func() { _ = body.Close() })
	in := bufio.NewReaderSize(body, maxLineBytes)
	for {
		next, err := readLine(in)
		if !silence.Stop() {
			err = silenceError(silenceTimeout)
		}
		if err != nil {
			_ = body.Close()
			return nil, fmt.Errorf("wait for the response: %w", err)
		}
		if next.Code != 0 {
			resp.StatusCode, resp.Status = next.Code, fmt.Sprintf("%d %s", next.Code, http.StatusText(next.Code))
			resp.Header, resp.Body = next.Header, responseBody{in, body, func() {}}
			return resp, nil
		}
		step.Mirror(next.Progress)
		// The timer keeps running, because the transport may go on to a server that never responds.
		if call, ok := ctx.Value(silenceKey{}).(*time.Timer); ok {
			call.Reset(firstResponseTimeout)
		}
		silence.Reset(silenceTimeout)
	}
}

func readLine(in *bufio.Reader) (line, error) {
	next := line{Header: http.Header{}}
	text, err := in.ReadSlice('\n')
	if err == io.EOF {
		return next, io.ErrUnexpectedEOF
	}
	if err != nil {
		return next, err
	}
	err = json.Unmarshal(text, &next)
	return next, err
}

// silenceError is a network error, so that callers treat it like a broken connection.
func silenceError(limit time.Duration) error {
	return &net.OpError{Op: "read", Err: fmt.Errorf("the node has not responded for %s", limit)}
}

// upload is a request body that calls advanced after each read.
type upload struct {
	io.ReadCloser
	advanced func()
}

func (u upload) Read(p []byte) (int, error) {
	n, err := u.ReadCloser.Read(p)
	u.advanced()
	return n, err
}

// responseBody is a response body that calls closed at its end.
type responseBody struct {
	io.Reader
	source io.Closer
	closed func()
}

func (b responseBody) Close() error {
	defer b.closed()
	return b.source.Close()
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	// DialTimeout is the time limit for a TCP handshake at the default election timeout. See
	// Transport.MaxDialTime for the limit of a whole dial.
	DialTimeout = 2 * time.Second
	// StallTimeout is how long a stream may make no progress before it fails.
	StallTimeout = 30 * time.Second
	// maxReply limits the size of a response. The largest response lists the rejected samples of
	// one log entry.
	maxReply       = 64 << 20
	maxReplyHeader = 64 << 10
	// maxJSON limits the size of a JSON request. The largest request lists the files of an import,
	// as the import's log entry does.
	maxJSON = 32 << 20
	// bulkBuffer is the HTTP/2 receive window for a bulk stream.
	bulkBuffer = 1 << 20
	// maxFrame is the smallest limit that HTTP/2 allows. A frame is delivered only as a whole, so with
	// Go's default of 1 MiB, a download over a slow or breaking link could make no progress.
	maxFrame = 16 << 10

	anyNode = "*"
)

// errStalled is returned when a stream receives no data for StallTimeout.
var errStalled = errors.New("no data received for " + StallTimeout.String())

func newClient(d *Transport, buffer int) *http.Transport {
	return &http.Transport{
		Protocols: h2c(),
		// Requests share one dial. Otherwise every request that arrives while there is no connection
		// starts a TLS handshake of its own. The server closes idle connections.
		MaxConnsPerHost:        1,
		MaxResponseHeaderBytes: maxReplyHeader,
		HTTP2: &http.HTTP2Config{
			SendPingTimeout: d.timeouts.pingAfter, PingTimeout: d.timeouts.pingTimeout,
			MaxReceiveBufferPerStream: buffer, MaxReceiveBufferPerConnection: buffer,
			MaxReadFrameSize: maxFrame,
		},
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return d.Dial(ctx, HTTP, "", addr)
		},
	}
}

// request builds a request to a node. An empty node matches any node at address. An empty address
// is looked up from the node ID.
func (c *RPC) request(ctx context.Context, method, node, address, uri string, body io.Reader) (*http.Request, error) {
	if address == "" {
		address = c.self.Address(node)
	}
	if address == "" {
		return nil, fmt.Errorf("address of node %s is unknown", node)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+address+uri, body)
	if err != nil {
		return nil, err
	}
	if node == "" {
		node = anyNode
	}
	req.Header.Set(headerTo, node)
	req.Header.Set(headerFrom, c.self.Node)
	req.Header.Set(headerCluster, c.self.Cluster())
	return req, nil
}

// send performs the request and returns the response, or the error that the peer reported.
func (c *RPC) send(t *http.Transport, req *http.Request) (*http.Response, error) {
	resp, err := t.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	name := resp.Header.Get(headerError)
	if name == "" {
		return resp, nil
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	text := strings.TrimSpace(string(b))
	sentinel, ok := c.sentinels[name]
	if !ok {
		return nil, fmt.Errorf("node %s: %w: %s", req.Header.Get(headerTo), ErrRemote, text)
	}
	return nil, fmt.Errorf("node %s: %w: %w: %s", req.Header.Get(headerTo), ErrRemote, sentinel,
		strings.TrimPrefix(text, sentinel.Error()+": "))
}

func (c *RPC) callAt(ctx context.Context, node, address, name string, body []byte) ([]byte, error) {
	response, err := c.post(ctx, node, address, name, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer response.Close()
	return io.ReadAll(io.LimitReader(response, maxReply))
}

// post invokes the named RPC, and returns the body of a successful response.
func (c *RPC) post(ctx context.Context, node, address, name string, body io.Reader) (io.ReadCloser, error) {
	req, err := c.request(ctx, http.MethodPost, node, address, callPrefix+name, body)
	if err != nil {
		return nil, err
	}
	resp, err := c.send(c.client, req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxReply))
	if err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("node %s: %w: %s: %s", req.Header.Get(headerTo), ErrRemote, resp.Status, strings.TrimSpace(string(text)))
}

// AskPeer sends an HTTP request to a handler that node registered with HandlePeers. The node may be the
// local one. uri holds the path and query and must begin with a slash. body may be nil. The caller
// must close the response body. The only time limit is that of ctx.
func (c *RPC) AskPeer(ctx context.Context, node, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	req, err := c.request(ctx, method, node, "", pathPrefix+uri, body)
	if err != nil {
		return nil, err
	}
	for k, v := range header {
		if req.Header[k] == nil { // The caller must not override the identity headers.
			req.Header[k] = v
		}
	}
	return c.send(c.client, req)
}

// Stream performs a GET request with a large response. It uses separate connections so that
// proposals and read index requests do not queue behind bulk data. The reader fails if no data
// arrives for StallTimeout. Any status other than 200 is an error, and 404 wraps ErrGone.
func (c *RPC) Stream(ctx context.Context, node, path string, q url.Values) (io.ReadCloser, error) {
	b := &stream{}
	b.ctx, b.cancel = context.WithCancelCause(ctx)
	b.timer = time.AfterFunc(StallTimeout, func() { b.cancel(errStalled) })
	req, err := c.request(b.ctx, http.MethodGet, node, "", pathPrefix+path+"?"+q.Encode(), http.NoBody)
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	resp, err := c.send(c.bulk, req)
	if err != nil {
		return nil, errors.Join(b.cause(err), b.Close())
	}
	b.body = resp.Body
	if resp.StatusCode == http.StatusOK {
		return b, nil
	}
	text, _ := io.ReadAll(io.LimitReader(b, 4<<10))
	err = fmt.Errorf("node %s: %s: %s", node, resp.Status, strings.TrimSpace(string(text)))
	if resp.StatusCode == http.StatusNotFound {
		err = fmt.Errorf("%w: %w", ErrGone, err)
	}
	return nil, errors.Join(err, b.Close())
}

// ErrGone is returned when the peer no longer has the requested resource.
var ErrGone = errors.New("no longer available")

// stream is a response body that fails when it makes no progress for StallTimeout.
type stream struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
	body   io.ReadCloser
}

func (b *stream) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	if n > 0 {
		b.timer.Reset(StallTimeout)
	}
	if err != nil && err != io.EOF {
		err = b.cause(err)
	}
	return n, err
}

// cause returns the cause of the cancellation, if any, instead of "context canceled".
func (b *stream) cause(err error) error {
	if b.ctx.Err() != nil {
		return context.Cause(b.ctx)
	}
	return err
}

func (b *stream) Close() error {
	b.timer.Stop()
	b.cancel(nil)
	if b.body == nil {
		return nil
	}
	return b.body.Close()
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	headerTo      = "X-Deucalion-To"      // ID of the intended recipient.
	headerFrom    = "X-Deucalion-From"    // ID of the caller.
	headerCluster = "X-Deucalion-Cluster" // Caller's cluster ID, or "" if unknown.
	headerError   = "X-Deucalion-Error"   // Name of the sentinel error in a failed response.

	callPrefix = "/call/"
	pathPrefix = "/http"
)

const (
	// bodyTimeout is the time limit for reading a request body, or the next StepBytes of a slow one.
	bodyTimeout = 30 * time.Second
	// closeGrace is how long Close waits for in-flight requests.
	closeGrace = 250 * time.Millisecond
	// maxPreallocation is the largest request body that gets its memory before it has arrived.
	maxPreallocation = 512 << 10
	// maxStreams limits the concurrent requests of one peer. Each forwarded write is a request,
	// and a follower may have 16,384 of them in flight.
	maxStreams = 20_000
)

var (
	// ErrWrongNode is returned when a message reaches a node or cluster other than the intended
	// one, which happens when an address is reused.
	ErrWrongNode = errors.New("message is for another node")
	// ErrTooLarge is returned when a request or log entry exceeds its size limit. Retrying does not
	// help.
	ErrTooLarge = errors.New("too large")
	// ErrNoHandler is returned when the peer has not registered a handler for the request yet.
	ErrNoHandler = errors.New("node is not serving requests yet")
	// ErrRemote is wrapped by every error that a peer returns, so that callers do not mistake it
	// for a description of the local node's state.
	ErrRemote = errors.New("remote")
)

// Identity identifies the local node in RPCs and resolves the addresses of its peers.
type Identity struct {
	Node    string
	Cluster func() string            // Returns the cluster ID, or "" if unknown.
	Address func(node string) string // Returns a node's address, or "" if unknown.
}

// RPC is the client and server for RPCs between nodes, which use HTTP/2 over a Transport. All
// goroutines share one connection per peer, and a deadline or cancellation affects only the
// caller's own request. Handlers must be registered before Serve. Safe for concurrent use.
type RPC struct {
	transport *Transport
	self      Identity
	sentinels map[string]error // Errors that survive an RPC, by wire name.

	mux    *http.ServeMux
	server *http.Server
	wg     sync.WaitGroup

	client *http.Transport
	bulk   *http.Transport // Separate connections for Stream.

	clusterCaller atomic.Pointer[string] // See ClusterCaller.
	slowSteps     atomic.Uint64          // See SlowSteps.
}

// NewRPC returns a RPC that is not serving yet. If a handler's error wraps one of the
// sentinels, the error returned to the remote caller wraps that sentinel too.
func NewRPC(d *Transport, self Identity, sentinels map[string]error) *RPC {
	c := &RPC{transport: d, self: self, sentinels: map[string]error{
		"wrong-node": ErrWrongNode, "too-large": ErrTooLarge, "no-handler": ErrNoHandler, "deadline": context.DeadlineExceeded,
	}, mux: http.NewServeMux(), client: newClient(d, 0), bulk: newClient(d, bulkBuffer)}
	maps.Copy(c.sentinels, sentinels)
	c.server = &http.Server{
		Handler:           http.HandlerFunc(c.serve),
		Protocols:         h2c(),
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       5 * time.Minute,
		MaxHeaderBytes:    16 << 10,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          maxStreams,
			MaxReceiveBufferPerStream:     1 << 20,
			MaxReceiveBufferPerConnection: 4 << 20, // Limits unread data per connection.
		},
	}
	return c
}

// h2c selects cleartext HTTP/2 with prior knowledge, because the Transport already provides TLS.
func h2c() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	return p
}

// omitDefaultHeaders removes the headers that would cost more than a small body.
func omitDefaultHeaders(w http.ResponseWriter) {
	w.Header()["Content-Type"], w.Header()["Date"] = nil, nil
}

// PeerHTTP is the part of *RPC that serves and sends HTTP requests.
type PeerHTTP interface {
	HandlePeers(pattern string, h http.Handler)
	PeerAsker
}

// PeerAsker is the part of *RPC that sends HTTP requests.
type PeerAsker interface {
	AskPeer(ctx context.Context, node, method, uri string, header http.Header, body io.Reader) (*http.Response, error)
}

// HandlePeers registers h for requests that peers send with AskPeer. The pattern is an http.ServeMux
// pattern without a method. Unlike Call.Handle, it may be called after Serve.
func (c *RPC) HandlePeers(pattern string, h http.Handler) {
	c.mux.Handle(pathPrefix+pattern, http.StripPrefix(pathPrefix, h))
}

// Serve starts serving RPCs in the background until Close is called.
func (c *RPC) Serve() {
	c.wg.Go(func() { _ = c.server.Serve(c.transport.Listener(HTTP)) }) // Returns ErrServerClosed.
}

// serve dispatches a request. It rejects requests meant for another node that previously had this
// address.
func (c *RPC) serve(w http.ResponseWriter, r *http.Request) {
	err := SameCluster(r.Header.Get(headerCluster), c.self.Cluster())
	if to := r.Header.Get(headerTo); to != c.self.Node && to != anyNode {
		err = fmt.Errorf("%w: this is %s, not %s", ErrWrongNode, c.self.Node, to)
	}
	if from := r.Header.Get(headerFrom); c.clusterCaller.Load() == nil && from != c.self.Node && r.Header.Get(headerCluster) != "" {
		c.clusterCaller.Store(new(from))
	}
	if _, pattern := c.mux.Handler(r); err == nil && pattern == "" {
		err = ErrNoHandler
	}
	if err != nil {
		c.writeError(w, err)
		return
	}
	c.mux.ServeHTTP(w, r)
}

// ClusterCaller returns the ID of the first other node that sent a request while it belonged to a
// cluster, or "" if none has.
func (c *RPC) ClusterCaller() string {
	if id := c.clusterCaller.Load(); id != nil {
		return *id
	}
	return ""
}

// SameCluster returns an error if the two cluster IDs differ. An empty ID matches any cluster,
// because a new node does not know its cluster ID yet.
func SameCluster(theirs, ours string) error {
	if theirs != "" && ours != "" && theirs != ours {
		return fmt.Errorf("%w: this is cluster %s, not %s", ErrWrongNode, ours, theirs)
	}
	return nil
}

// readBody reads the request body, within bodyTimeout and maxBody bytes.
func (c *RPC) readBody(w http.ResponseWriter, r *http.Request, maxBody int64) ([]byte, error) {
	response, start := http.NewResponseController(w), time.Now()
	if err := response.SetReadDeadline(start.Add(bodyTimeout)); err != nil {
		return nil, err
	}
	in := r.Body
	if r.ContentLength > StepBytes {
		in = &slowBody{ReadCloser: in, response: response, steps: &c.slowSteps, start: start}
	}
	if r.ContentLength >= 0 && r.ContentLength <= min(maxBody, maxPreallocation) {
		body := make([]byte, r.ContentLength)
		_, err := io.ReadFull(in, body)
		return body, err
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, in, maxBody))
	if tooBig := (*http.MaxBytesError)(nil); errors.As(err, &tooBig) {
		err = ErrTooLarge
	}
	return body, err
}

// writeError sends err as the response and names the sentinel it wraps in a header.
func (c *RPC) writeError(w http.ResponseWriter, err error) {
	for name, sentinel := range c.sentinels {
		if errors.Is(err, sentinel) {
			w.Header().Set(headerError, name)
		}
	}
	http.Error(w, err.Error(), http.StatusServiceUnavailable)
}

// Close waits up to closeGrace for in-flight requests and then closes their connections.
func (c *RPC) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeGrace)
	defer cancel()
	if c.server.Shutdown(ctx) != nil {
		_ = c.server.Close()
	}
	c.wg.Wait()
	c.client.CloseIdleConnections()
	c.bulk.CloseIdleConnections()
}

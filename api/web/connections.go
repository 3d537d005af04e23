// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// spareConnections is the number of connections that may be open in addition to
// --web.max-connections.
const spareConnections = 512

// minIdleTime lets an HTTP/2 connection, which becomes idle before it has sent all of its last
// response, finish that before closeIdle closes it.
const minIdleTime = 250 * time.Millisecond

// connLimiter limits the connections of all listeners in such a way that clients which send
// nothing, send half a request or do not read the response cannot lock others out.
//
// A connection counts as served while the node is working on one of its requests, but not while the
// request is waiting for the client to send the body or to read the response. Beyond maxServed such
// connections, requests get a 503; see kind.admits for the details. Beyond maxOpen open connections,
// the one that has waited longest for its client is closed.
type connLimiter struct {
	maxServed, maxOpen int
	rejected, closed   prometheus.Counter

	mu           sync.Mutex // protects the fields below and those of each trackedConn
	open         map[net.Conn]*trackedConn
	served       int        // number of connections that are being served
	servedByKind [kinds]int // An HTTP/2 connection can count for several kinds.
}

type trackedConn struct {
	limiter        *connLimiter
	requests       int // requests that are waiting for the node rather than for the client
	requestsByKind [kinds]int
	since          time.Time // time of the last change of requests
	idle           bool      // whether the connection is between requests
}

// trackedRequest is a request on a trackedConn.
type trackedRequest struct {
	conn *trackedConn
	kind kind
}

func newConnLimiter(maxServed, maxOpen int, reg prometheus.Registerer) *connLimiter {
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(reg).NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return &connLimiter{
		maxServed: maxServed, maxOpen: maxOpen, open: map[net.Conn]*trackedConn{},
		rejected: counter("deucalion_http_requests_refused_total", "Requests rejected with status 503 because --web.max-connections was reached."),
		closed:   counter("deucalion_http_connections_closed_total", "Connections that were closed while waiting for the client, because too many were open."),
	}
}

type connectionKey struct{}

// connContext implements http.Server.ConnContext. It starts tracking conn.
func (c *connLimiter) connContext(ctx context.Context, conn net.Conn) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := &trackedConn{limiter: c, since: time.Now()}
	c.open[conn] = x
	// The shares can take the served connections beyond maxServed. New connections must still get
	// the time to send a request.
	waiting := len(c.open) - c.served
	if len(c.open) > c.maxOpen && waiting > (c.maxOpen-c.maxServed)/2 {
		c.closeOneLocked()
	}
	return context.WithValue(ctx, connectionKey{}, x)
}

// connState implements http.Server.ConnState. It stops tracking a closed connection.
func (c *connLimiter) connState(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if x := c.open[conn]; x != nil {
		x.idle = state == http.StateIdle
	}
	if state == http.StateClosed {
		delete(c.open, conn)
	}
}

// closeIdle closes the connections between requests. net/http can do so only for HTTP/1.
func (c *connLimiter) closeIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn, x := range c.open {
		if x.idle && time.Since(x.since) >= minIdleTime {
			c.closeLocked(conn)
		}
	}
}

// closeOneLocked closes the connection that has waited longest for its client. There always is one,
// because the connection that was just accepted has no request yet.
func (c *connLimiter) closeOneLocked() {
	var oldest net.Conn
	for conn, x := range c.open {
		if x.requests <= 0 && (oldest == nil || x.since.Before(c.open[oldest].since)) {
			oldest = conn
		}
	}
	c.closed.Inc()
	c.closeLocked(oldest)
}

func (c *connLimiter) closeLocked(conn net.Conn) {
	delete(c.open, conn)
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn() // Closing t would send a TLS alert first, which can block for seconds.
	}
	_ = conn.Close() // The HTTP server notices the close and cleans up.
}

// handler wraps next with the limit on served connections.
func (c *connLimiter) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := trackedRequest{r.Context().Value(connectionKey{}).(*trackedConn), kindOf(r)}
		own, total := x.addActive(1)
		if !x.kind.admits(own, total, c.maxServed) {
			x.addActive(-1)
			c.rejected.Inc()
			w.Header().Set("Retry-After", "1")
			http.Error(w, "Too many connections are being served (--web.max-connections). Try again.", http.StatusServiceUnavailable)
			return
		}
		defer x.addActive(-1)
		if r.Body != http.NoBody {
			r.Body = &trackedBody{r.Body, x}
		}
		next.ServeHTTP(&trackedWriter{w, x}, r)
	})
}

// addActive adds delta to the number of requests on the connection that are waiting for the node.
// It returns the number of connections that have such requests, of this kind and of any kind.
func (r trackedRequest) addActive(delta int) (own, total int) {
	x, c := r.conn, r.conn.limiter
	c.mu.Lock()
	defer c.mu.Unlock()
	x.since = time.Now()
	c.served += addRequests(&x.requests, delta)
	c.servedByKind[r.kind] += addRequests(&x.requestsByKind[r.kind], delta)
	return c.servedByKind[r.kind], c.served
}

// addRequests adds delta to the requests of a connection. It returns 1 if they became positive, -1
// if they stopped being so, and 0 otherwise.
func addRequests(requests *int, delta int) int {
	before := *requests > 0
	*requests += delta
	after := *requests > 0
	switch {
	case after && !before:
		return 1
	case before && !after:
		return -1
	}
	return 0
}

// trackedBody wraps a request body. During Read, the request counts as waiting for the client.
type trackedBody struct {
	io.ReadCloser
	trackedRequest
}

func (b *trackedBody) Read(p []byte) (int, error) {
	b.addActive(-1)
	defer b.addActive(1)
	return b.ReadCloser.Read(p)
}

// trackedWriter wraps a ResponseWriter. During Write and Flush, the request counts as waiting for
// the client.
type trackedWriter struct {
	http.ResponseWriter
	trackedRequest
}

var _ http.Flusher = (*trackedWriter)(nil)

func (w *trackedWriter) Write(p []byte) (int, error) {
	w.addActive(-1)
	defer w.addActive(1)
	return w.ResponseWriter.Write(p)
}

func (w *trackedWriter) Flush() {
	w.addActive(-1)
	defer w.addActive(1)
	_ = http.NewResponseController(w.ResponseWriter).Flush() // The next Write returns the same error.
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (w *trackedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

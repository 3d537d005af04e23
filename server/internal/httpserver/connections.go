// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpserver

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// spareConnections is the number of connections that may be open in addition to
// --web.max-connections.
const spareConnections = 512

// connLimiter limits the connections of all listeners in such a way that clients which send
// nothing, send half a request or do not read the response cannot lock others out.
//
// A connection counts as served while the node is working on one of its requests, but not while the
// request is waiting for the client to send the body or to read the response. Beyond maxServed such
// connections, requests get a 503. Beyond maxOpen open connections, the one that has waited longest
// for its client is closed.
type connLimiter struct {
	maxServed, maxOpen int
	rejected, closed   prometheus.Counter

	mu     sync.Mutex // protects the fields below and those of each trackedConn
	open   map[net.Conn]*trackedConn
	served int // number of connections that are being served
}

type trackedConn struct {
	limiter  *connLimiter
	requests int       // requests that are waiting for the node rather than for the client
	since    time.Time // time of the last change of requests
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
	if len(c.open) > c.maxOpen {
		c.closeOneLocked()
	}
	return context.WithValue(ctx, connectionKey{}, x)
}

// connState implements http.Server.ConnState. It stops tracking a closed connection.
func (c *connLimiter) connState(conn net.Conn, state http.ConnState) {
	if state == http.StateClosed {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.open, conn)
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
	delete(c.open, oldest)
	c.closed.Inc()
	if t, ok := oldest.(*tls.Conn); ok {
		oldest = t.NetConn() // Closing t would send a TLS alert first, which can block for seconds.
	}
	_ = oldest.Close() // The HTTP server notices the close and cleans up.
}

// handler wraps next with the limit on served connections. Health checks are exempt, so that a busy
// node is not mistaken for a dead one.
func (c *connLimiter) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := r.Context().Value(connectionKey{}).(*trackedConn)
		served := x.addActive(1)
		defer x.addActive(-1)
		if served > c.maxServed && !isHealthCheck(r) && !controlsQueries(r) {
			c.rejected.Inc()
			w.Header().Set("Retry-After", "1")
			http.Error(w, "Too many connections are being served (--web.max-connections). Try again.", http.StatusServiceUnavailable)
			return
		}
		if r.Body != http.NoBody {
			r.Body = &trackedBody{r.Body, x}
		}
		next.ServeHTTP(&trackedWriter{w, x}, r)
	})
}

// addActive adds delta to the number of requests on x that are waiting for the node. It returns the
// number of connections that have such requests.
func (x *trackedConn) addActive(delta int) int {
	c := x.limiter
	c.mu.Lock()
	defer c.mu.Unlock()
	before := x.requests > 0
	x.requests += delta
	x.since = time.Now()
	if after := x.requests > 0; after && !before {
		c.served++
	} else if before && !after {
		c.served--
	}
	return c.served
}

func isHealthCheck(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) &&
		(strings.HasSuffix(r.URL.Path, "/-/healthy") || strings.HasSuffix(r.URL.Path, "/-/ready"))
}

// controlsQueries reports whether r lists or cancels queries, which must work while waiting queries
// hold all connections.
func controlsQueries(r *http.Request) bool {
	_, path, _ := strings.Cut(r.URL.Path, "/api/v1/")
	return path == "status/active_queries" || path == "status/top_queries" || path == "admin/queries/cancel"
}

// trackedBody wraps a request body. During Read, the request counts as waiting for the client.
type trackedBody struct {
	io.ReadCloser
	*trackedConn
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
	*trackedConn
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

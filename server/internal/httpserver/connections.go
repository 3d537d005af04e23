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

// spareConnections is how many connections may be open beyond --web.max-connections.
const spareConnections = 512

// connections bounds the connections of all listeners. A connection is served while one of its requests is, but not while
// the client is slow to send the body or to take the answer. At most maxServed are served, and further requests get a 503.
// At most maxOpen are open: then the one is closed that has waited longest for its client. So clients that send nothing, or
// half a request, or do not read, lock nobody out.
type connections struct {
	maxServed, maxOpen int
	refused, closed    prometheus.Counter

	mu     sync.Mutex // protects the following, and what the connections hold
	open   map[net.Conn]*connection
	served int // connections that are being served
}

type connection struct {
	all      *connections
	requests int       // those that wait for this node, and not for their client
	since    time.Time // when requests last changed
}

func newConnections(maxServed, maxOpen int, reg prometheus.Registerer) *connections {
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(reg).NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return &connections{
		maxServed: maxServed, maxOpen: maxOpen, open: map[net.Conn]*connection{},
		refused: counter("deucalion_http_requests_refused_total", "Requests answered with 503 because --web.max-connections others were being served."),
		closed:  counter("deucalion_http_connections_closed_total", "Connections closed while they waited for their client, because too many were open."),
	}
}

type connectionKey struct{}

// opened is for http.Server.ConnContext.
func (c *connections) opened(ctx context.Context, conn net.Conn) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := &connection{all: c, since: time.Now()}
	c.open[conn] = x
	if len(c.open) > c.maxOpen {
		c.closeOneLocked()
	}
	return context.WithValue(ctx, connectionKey{}, x)
}

// changed is for http.Server.ConnState.
func (c *connections) changed(conn net.Conn, state http.ConnState) {
	if state == http.StateClosed {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.open, conn)
	}
}

// closeOneLocked closes the connection that has waited longest for its client. The newest one waits, so there is one.
func (c *connections) closeOneLocked() {
	var oldest net.Conn
	for conn, x := range c.open {
		if x.requests <= 0 && (oldest == nil || x.since.Before(c.open[oldest].since)) {
			oldest = conn
		}
	}
	delete(c.open, oldest)
	c.closed.Inc()
	if t, ok := oldest.(*tls.Conn); ok {
		oldest = t.NetConn() // to close t may take seconds: it tells the client first
	}
	_ = oldest.Close() // the server sees it, and tidies up
}

// handler puts the bounds before next. Health is always answered: a busy node must not be taken for a dead one.
func (c *connections) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := r.Context().Value(connectionKey{}).(*connection)
		served := x.serve(1)
		defer x.serve(-1)
		if served > c.maxServed && !asksForHealth(r) {
			c.refused.Inc()
			w.Header().Set("Retry-After", "1")
			http.Error(w, "Too many connections are being served (--web.max-connections). Try again.", http.StatusServiceUnavailable)
			return
		}
		if r.Body != http.NoBody {
			r.Body = &slowBody{r.Body, x}
		}
		next.ServeHTTP(&slowWriter{w, x}, r)
	})
}

// serve notes that more or fewer requests of x wait for this node. It returns how many connections have such requests.
func (x *connection) serve(more int) int {
	c := x.all
	c.mu.Lock()
	defer c.mu.Unlock()
	before := x.requests > 0
	x.requests += more
	x.since = time.Now()
	if after := x.requests > 0; after && !before {
		c.served++
	} else if before && !after {
		c.served--
	}
	return c.served
}

func asksForHealth(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) &&
		(strings.HasSuffix(r.URL.Path, "/-/healthy") || strings.HasSuffix(r.URL.Path, "/-/ready"))
}

// slowBody is the body of a request. While it is read, the request waits for its client.
type slowBody struct {
	io.ReadCloser
	*connection
}

func (b *slowBody) Read(p []byte) (int, error) {
	b.serve(-1)
	defer b.serve(1)
	return b.ReadCloser.Read(p)
}

// slowWriter is for the answer. While it is written, the request waits for its client.
type slowWriter struct {
	http.ResponseWriter
	*connection
}

func (w *slowWriter) Write(p []byte) (int, error) {
	w.serve(-1)
	defer w.serve(1)
	return w.ResponseWriter.Write(p)
}

func (w *slowWriter) Flush() {
	w.serve(-1)
	defer w.serve(1)
	_ = http.NewResponseController(w.ResponseWriter).Flush() // the next Write has the error too
}

// Unwrap lets http.ResponseController through.
func (w *slowWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

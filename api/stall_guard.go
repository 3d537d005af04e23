// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// A client has stalled if it accepts less than stallBytes of a response within stallTimeout.
const (
	stallTimeout = 30 * time.Second
	stallBytes   = 64 << 10
)

// bufferedBytes is the size of a response that net/http buffers until the handler returns.
const bufferedBytes = 2048

// stallGuard disconnects a client that has stalled, or whose read is aborted during the response.
// Otherwise the read would keep its memory and its memtables, and block queries, rules and writes.
// The broken connection also tells the client that the response is incomplete.
type stallGuard struct {
	http.ResponseWriter
	ctx  context.Context
	read *readbudget.Read // may be nil
	// mayPause keeps a stalled client connected until its read is aborted.
	mayPause bool
	// reportsCancel keeps the client connected after an administrator has canceled its read.
	reportsCancel bool

	size  int         // bytes passed to Write
	timer *time.Timer // nil before the first write that can block
	stop  func() bool // stops watching ctx; may be nil

	mu     sync.Mutex
	closed bool // The handler has returned, so the connection may serve another request.
}

func newStallGuard(ctx context.Context, w http.ResponseWriter) *stallGuard {
	return &stallGuard{ResponseWriter: w, ctx: ctx}
}

// newReadGuard returns the guard for the read in ctx, whose route is kind.
func newReadGuard(ctx context.Context, w http.ResponseWriter, kind string) *stallGuard {
	return &stallGuard{
		ResponseWriter: w, ctx: ctx, read: readbudget.FromContext(ctx),
		mayPause:      kind == remoteReadRoute, // Prometheus opens all streams of a query before it reads one.
		reportsCancel: kind == exportRoute,     // Otherwise its client would resume.
	}
}

func (g *stallGuard) Write(p []byte) (written int, err error) {
	g.size += len(p)
	if g.size <= bufferedBytes { // Starting a timer may wake another thread, which a small read notices.
		return g.ResponseWriter.Write(p)
	}
	if g.timer == nil {
		g.watch()
	}
	defer g.timer.Stop()
	for part := range slices.Chunk(p, stallBytes) {
		if !g.mayPause {
			g.timer.Reset(stallTimeout)
		}
		g.read.BeginWrite()
		n, err := g.ResponseWriter.Write(part)
		g.read.EndWrite()
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// watch creates the stopped timer, and starts to watch ctx.
func (g *stallGuard) watch() {
	g.timer = time.AfterFunc(stallTimeout, g.disconnect)
	g.timer.Stop()
	if g.ctx.Err() != nil { // A read that has been aborted already gets some time to send its error.
		g.stop = time.AfterFunc(stallTimeout, g.disconnect).Stop
		return
	}
	g.stop = context.AfterFunc(g.ctx, func() {
		if !g.reportsCancel || !errors.Is(context.Cause(g.ctx), readbudget.ErrCanceled) {
			g.disconnect()
		}
	})
}

func (g *stallGuard) disconnect() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		_ = http.NewResponseController(g.ResponseWriter).SetWriteDeadline(time.Now()) // Fails only without a connection.
	}
}

func (g *stallGuard) close() {
	if g.stop != nil {
		g.stop() // Otherwise the end of each read would start a goroutine.
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
}

// Unwrap returns the underlying writer for http.ResponseController.
func (g *stallGuard) Unwrap() http.ResponseWriter { return g.ResponseWriter }

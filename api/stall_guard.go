// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"
)

// A client has stalled if it accepts less than stallBytes of a response within stallTimeout.
const (
	stallTimeout = 30 * time.Second
	stallBytes   = 64 << 10
)

// bufferedBytes is the size of a response that net/http buffers until the handler returns.
const bufferedBytes = 2048

// stallGuard disconnects a client that has stalled, or whose read is aborted during the response.
// Otherwise the memory of that response would stay reserved, and block other queries and rules.
type stallGuard struct {
	http.ResponseWriter
	ctx   context.Context
	size  int         // bytes passed to Write
	timer *time.Timer // nil before the first write that can block
	stop  func() bool // stops watching ctx; may be nil

	mu     sync.Mutex
	closed bool // The handler has returned, so the connection may serve another request.
}

func newStallGuard(ctx context.Context, w http.ResponseWriter) *stallGuard {
	return &stallGuard{ResponseWriter: w, ctx: ctx}
}

func (g *stallGuard) Write(p []byte) (written int, err error) {
	g.size += len(p)
	if g.size <= bufferedBytes { // Starting a timer may wake another thread, which a small read notices.
		return g.ResponseWriter.Write(p)
	}
	if g.timer == nil {
		// A read that has been aborted already must still send its error.
		if g.timer = time.AfterFunc(stallTimeout, g.disconnect); g.ctx.Err() == nil {
			g.stop = context.AfterFunc(g.ctx, g.disconnect)
		}
	}
	defer g.timer.Stop()
	for part := range slices.Chunk(p, stallBytes) {
		g.timer.Reset(stallTimeout)
		n, err := g.ResponseWriter.Write(part)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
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

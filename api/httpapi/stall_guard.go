// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// A client has stalled if it accepts less than StallBytes of a response within StallTimeout.
const (
	StallTimeout = 30 * time.Second
	StallBytes   = 64 << 10
)

// BufferedBytes is the size of a response that net/http buffers until the handler returns.
const BufferedBytes = 2048

// StallGuard disconnects a client that has stalled, or whose read is aborted during the response.
// Otherwise the read would keep its memory and its memtables, and block queries, rules and writes.
// The broken connection also tells the client that the response is incomplete.
type StallGuard struct {
	http.ResponseWriter
	ctx  context.Context
	read *readbudget.Read // may be nil
	opts ReadOptions

	size  int         // bytes passed to Write
	timer *time.Timer // nil before the first write that can block
	stop  func() bool // stops watching ctx; may be nil

	mu     sync.Mutex
	closed bool // The handler has returned, so the connection may serve another request.
}

// NewStallGuard returns the guard of a response that ends with ctx.
func NewStallGuard(ctx context.Context, w http.ResponseWriter) *StallGuard {
	return &StallGuard{ResponseWriter: w, ctx: ctx}
}

// ReadOptions lists the cases in which the client of a read stays connected.
type ReadOptions struct {
	// MayPause keeps a stalled client connected until its read is aborted.
	MayPause bool
	// ReportsCancel keeps the client connected after an administrator has canceled its read.
	ReportsCancel bool
}

// NewReadGuard returns the guard for the read in ctx.
func NewReadGuard(ctx context.Context, w http.ResponseWriter, opts ReadOptions) *StallGuard {
	return &StallGuard{ResponseWriter: w, ctx: ctx, read: readbudget.FromContext(ctx), opts: opts}
}

// Write implements http.ResponseWriter.
func (g *StallGuard) Write(p []byte) (written int, err error) {
	g.size += len(p)
	if g.size <= BufferedBytes { // Starting a timer may wake another thread, which a small read notices.
		return g.ResponseWriter.Write(p)
	}
	if g.timer == nil {
		g.watch()
	}
	defer g.timer.Stop()
	for part := range slices.Chunk(p, StallBytes) {
		if !g.opts.MayPause {
			g.timer.Reset(StallTimeout)
		}
		g.read.BeginWrite()
		n, err := g.ResponseWriter.Write(part)
		g.read.EndWrite()
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// watch creates the stopped timer, and starts to watch ctx.
func (g *StallGuard) watch() {
	g.timer = time.AfterFunc(StallTimeout, g.Disconnect)
	g.timer.Stop()
	if g.ctx.Err() != nil { // A read that has been aborted already gets some time to send its error.
		g.stop = time.AfterFunc(StallTimeout, g.Disconnect).Stop
		return
	}
	g.stop = context.AfterFunc(g.ctx, func() {
		if !g.opts.ReportsCancel || !errors.Is(context.Cause(g.ctx), readbudget.ErrCanceled) {
			g.Disconnect()
		}
	})
}

// Disconnect breaks the connection, unless the guard is closed.
func (g *StallGuard) Disconnect() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		_ = http.NewResponseController(g.ResponseWriter).SetWriteDeadline(time.Now()) // Fails only without a connection.
	}
}

// Close must be called before the handler returns.
func (g *StallGuard) Close() {
	if g.stop != nil {
		g.stop() // Otherwise the end of each read would start a goroutine.
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
}

// Unwrap returns the underlying writer for http.ResponseController.
func (g *StallGuard) Unwrap() http.ResponseWriter { return g.ResponseWriter }

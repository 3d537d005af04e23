// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// Go runs fn in a goroutine. The context is canceled when the node shuts down, and Shutdown waits
// for fn to return. Go does nothing once the node has begun to stop its goroutines.
func (n *Node) Go(fn func(ctx context.Context)) { n.life.spawn(fn) }

// Context returns a context that is canceled when the node shuts down.
func (n *Node) Context() context.Context { return n.life.ctx }

// lifecycle tracks the node's background goroutines and the reasons for which the node stops
// serving: a shutdown, its removal from the cluster, or a fatal error.
type lifecycle struct {
	logger      *slog.Logger
	fatalErrors prometheus.Counter
	onFatal     func(error)
	fatalOnce   sync.Once

	mu     sync.Mutex      // Orders spawn and stopGoroutines, so that no goroutine starts after the wait.
	ctx    context.Context // The context of all background goroutines.
	cancel context.CancelFunc
	wg     sync.WaitGroup

	serving        context.Context // Canceled by rejectRequests.
	rejectRequests context.CancelFunc

	removed atomic.Pointer[removedError] // Nil unless this node was removed from the cluster.
}

func newLifecycle(onFatal func(error), fatalErrors prometheus.Counter, logger *slog.Logger) *lifecycle {
	l := &lifecycle{logger: logger, fatalErrors: fatalErrors, onFatal: onFatal}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.serving, l.rejectRequests = context.WithCancel(context.Background())
	return l
}

// spawn implements Node.Go.
func (l *lifecycle) spawn(fn func(ctx context.Context)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() == nil {
		l.wg.Go(func() { fn(l.ctx) })
	}
}

// stopGoroutines cancels the goroutines that spawn started and waits for them.
func (l *lifecycle) stopGoroutines() {
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	l.wg.Wait()
}

// isStopped reports whether the node has stopped accepting proposals and read index requests.
func (l *lifecycle) isStopped() bool { return l.serving.Err() != nil }

// fatal reports an error that only a restart of the process can fix. Later calls do nothing.
func (l *lifecycle) fatal(err error) {
	l.fatalOnce.Do(func() {
		l.fatalErrors.Inc()
		l.logger.Error("Fatal error, this node must exit", "err", err)
		// Use a new goroutine, because the handler may wait for the calling one to stop.
		go l.onFatal(err)
	})
}

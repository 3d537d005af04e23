// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// Lifecycle tracks the node's background goroutines and the reasons for which the node stops
// serving: a shutdown, its removal from the cluster, or a fatal error.
type Lifecycle struct {
	logger      *slog.Logger
	fatalErrors prometheus.Counter
	onFatal     func(error)
	fatalOnce   sync.Once

	mu     sync.Mutex      // Orders spawn and StopGoroutines, so that no goroutine starts after the wait.
	ctx    context.Context // The context of all background goroutines.
	cancel context.CancelFunc
	wg     sync.WaitGroup

	serving     context.Context // Canceled by RejectRequests.
	stopServing context.CancelFunc

	draining atomic.Bool
	removed  atomic.Pointer[error] // Nil unless this node was removed from the cluster.
}

// NewLifecycle returns the state of a running node. See cluster.Config.OnFatal.
func NewLifecycle(onFatal func(error), logger *slog.Logger, reg prometheus.Registerer) *Lifecycle {
	l := &Lifecycle{
		logger: logger, onFatal: onFatal,
		fatalErrors: Counter(reg, "deucalion_cluster_fatal_errors_total", "Errors after which the process must exit."),
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.serving, l.stopServing = context.WithCancel(context.Background())
	return l
}

// Context returns the context of all background goroutines.
func (l *Lifecycle) Context() context.Context { return l.ctx }

// Go runs fn in a goroutine. The context is canceled when the node shuts down, and Shutdown waits
// for fn to return. Go does nothing once the node has begun to stop its goroutines.
func (l *Lifecycle) Go(fn func(ctx context.Context)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() == nil {
		l.wg.Go(func() { fn(l.ctx) })
	}
}

// StopGoroutines cancels the goroutines that spawn started and waits for them.
func (l *Lifecycle) StopGoroutines() {
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	l.wg.Wait()
}

// Drain records that load balancers should drain this node, and reports whether that is new.
func (l *Lifecycle) Drain() bool { return !l.draining.Swap(true) }

// IsDraining reports whether drain was called.
func (l *Lifecycle) IsDraining() bool { return l.draining.Load() }

// MarkRemoved records why this node is no longer a member. Only the first call does so, and returns
// true.
func (l *Lifecycle) MarkRemoved(reason error) bool { return l.removed.CompareAndSwap(nil, &reason) }

// Removal returns the reason that MarkRemoved has recorded, or nil.
func (l *Lifecycle) Removal() error {
	reason := l.removed.Load()
	if reason != nil {
		return *reason
	}
	return nil
}

// RejectRequests makes the node stop accepting proposals and read index requests.
func (l *Lifecycle) RejectRequests() { l.stopServing() }

// IsStopped reports whether the node has stopped accepting proposals and read index requests.
func (l *Lifecycle) IsStopped() bool { return l.serving.Err() != nil }

// Fatal reports an error that only a restart of the process can fix. Later calls do nothing.
func (l *Lifecycle) Fatal(err error) {
	l.fatalOnce.Do(func() {
		l.fatalErrors.Inc()
		l.logger.Error("Fatal error, this node must exit", "err", err)
		// Use a new goroutine, because the handler may wait for the calling one to stop.
		go l.onFatal(err)
	})
}

// HasCaughtUp implements cluster.Node.HasCaughtUp.
func HasCaughtUp(freshness *flow.Freshness, clock *peers.Clock) bool {
	_, caughtUp := freshness.Age()
	return caughtUp && clock.Ready()
}

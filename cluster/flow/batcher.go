// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package flow provides flow control and batching for Raft proposals and reads: a limit on
// in-flight bytes, group commit, shared read index requests, and tracking of staleness.
package flow

import (
	"context"
	"errors"
	"sync"
)

// ErrClosed is returned by Batcher.Do after Wait has been called.
var ErrClosed = errors.New("batcher is closed")

// Batcher coalesces concurrent calls of a function. Unlike with singleflight, a caller only shares
// a call that starts after it arrived, as the read index protocol requires. The shared call does
// not use any caller's context, so one caller's cancellation does not affect the others.
type Batcher struct {
	ctx context.Context
	fn  func(context.Context) (uint64, error)
	wg  sync.WaitGroup

	mu     sync.Mutex // Protects the fields below.
	next   *round     // The round that has not started yet, or nil if no caller is waiting.
	busy   bool       // Whether the run goroutine is active.
	closed bool       // Whether Wait was called.
}

type round struct {
	done    chan struct{}
	waiters int // Number of callers. Used by tests.
	index   uint64
	err     error
}

// NewBatcher returns a Batcher that calls fn with ctx.
func NewBatcher(ctx context.Context, fn func(context.Context) (uint64, error)) *Batcher {
	return &Batcher{ctx: ctx, fn: fn}
}

// Do returns the result of a call of fn that started after Do was called.
func (b *Batcher) Do(ctx context.Context) (uint64, error) {
	r := b.join()
	if r == nil {
		return 0, ErrClosed
	}
	select {
	case <-r.done:
		return r.index, r.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// Begin schedules a call like Do but does not wait for the result.
func (b *Batcher) Begin() { b.join() }

// join adds the caller to the next round and returns it. It returns nil after Wait.
func (b *Batcher) join() *round {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil
	}
	if b.next == nil {
		b.next = &round{done: make(chan struct{})}
	}
	b.next.waiters++
	if !b.busy {
		b.busy = true
		b.wg.Go(b.run)
	}
	return b.next
}

// run executes rounds until no caller is waiting.
func (b *Batcher) run() {
	for {
		b.mu.Lock()
		r := b.next
		b.next = nil
		b.busy = r != nil
		b.mu.Unlock()
		if r == nil {
			return
		}
		r.index, r.err = b.fn(b.ctx)
		close(r.done)
	}
}

// Wait closes the Batcher and waits for its goroutine to exit. The caller must cancel the context
// passed to NewBatcher first.
func (b *Batcher) Wait() {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	b.wg.Wait()
}

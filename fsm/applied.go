// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// Applied returns the index and term of the last published entry.
func (f *FSM) Applied() (index, term uint64) {
	return f.local.applied.index.Load(), f.local.applied.term.Load()
}

// Publish makes the entries up to index visible to Applied and Wait. It must be called from the
// apply goroutine, after it has applied a batch of entries.
func (f *FSM) Publish(index, term uint64) { f.local.applied.publish(index, term) }

// Wait blocks until index or a later one is published. It returns the context's error if ctx is
// done first, or ErrClosed if the FSM is closed first.
func (f *FSM) Wait(ctx context.Context, index uint64) error { return f.local.applied.wait(ctx, index) }

// appliedIndex tracks the last published entry and the goroutines that wait for later ones.
type appliedIndex struct {
	index, term atomic.Uint64
	closed      <-chan struct{} // Closed to interrupt all waits.

	mu      sync.Mutex // Protects waiters.
	waiters []waiter
}

type waiter struct {
	index uint64
	done  chan struct{} // Closed when index is published.
}

func (a *appliedIndex) publish(index, term uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.term.Store(term)
	a.index.Store(index)
	a.waiters = slices.DeleteFunc(a.waiters, func(w waiter) bool {
		if w.index <= index {
			close(w.done)
		}
		return w.index <= index
	})
}

func (a *appliedIndex) wait(ctx context.Context, index uint64) error {
	if a.index.Load() >= index {
		return nil
	}
	w := waiter{index, make(chan struct{})}
	a.mu.Lock()
	if a.index.Load() >= index {
		a.mu.Unlock()
		return nil
	}
	a.waiters = append(a.waiters, w)
	a.mu.Unlock()
	var err error
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-a.closed:
		err = ErrClosed
	}
	a.mu.Lock()
	a.waiters = slices.DeleteFunc(a.waiters, func(x waiter) bool { return x.done == w.done })
	a.mu.Unlock()
	return err
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	// minWindowBytes is the smallest window. It holds several group commits, or about 5,000 new series.
	minWindowBytes = 512 << 10
	// targetDelay is how long an entry may wait for the state machine before the window shrinks.
	targetDelay = 250 * time.Millisecond
)

// window limits the bytes that have been given to Raft and are not applied yet. The caller must
// limit the number of waiting entries. Safe for concurrent use.
//
// The log is applied in order, so a rule's commit or a read waits for every entry before it. A
// backlog therefore has to wait in front of the log, where those can overtake it.
//
// A fixed limit on the bytes in the log would cap the throughput of slow disks and networks. So, like
// TCP's congestion window, the limit doubles with each round trip in which it is used, and halves
// with each one in which entries mostly wait for the state machine.
type window struct {
	applyTime func() time.Duration

	mu         sync.Mutex // Protects the fields below.
	size, used int
	waiters    list.List // Of *waiter, oldest first. Empty unless the window is full.
}

type waiter struct {
	bytes    int
	admitted chan struct{}
}

// newWindow returns a window. applyTime returns the total time for which the state machine has been busy.
func newWindow(applyTime func() time.Duration) *window {
	return &window{applyTime: applyTime, size: minWindowBytes}
}

// acquire waits until the window is not full, and adds an entry of any size to it. The caller must
// call release when the entry has been applied or has failed.
func (w *window) acquire(ctx context.Context, bytes int) (release func(), err error) {
	if err := w.wait(ctx, bytes); err != nil {
		return nil, err
	}
	start, busyBefore := time.Now(), w.applyTime()
	return func() {
		busy := w.applyTime() - busyBefore
		congested := busy > targetDelay && busy > time.Since(start)/2
		w.release(bytes, congested)
	}, nil
}

func (w *window) wait(ctx context.Context, bytes int) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.used < w.size {
		w.used += bytes
		return nil
	}
	admitted := make(chan struct{})
	position := w.waiters.PushBack(&waiter{bytes, admitted})
	w.mu.Unlock()
	select {
	case <-admitted:
	case <-ctx.Done():
	}
	w.mu.Lock()
	select {
	case <-admitted: // Even if ctx is done, because the bytes must now be released.
		return nil
	default:
		w.waiters.Remove(position)
		return ctx.Err()
	}
}

func (w *window) release(bytes int, congested bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// An unused window shrinks too, or it would admit the next burst at once.
	if congested || w.used < w.size/2 {
		w.size = max(w.size-bytes/2, minWindowBytes)
	} else {
		w.size += bytes
	}
	w.used -= bytes
	for w.used < w.size && w.waiters.Len() > 0 {
		next := w.waiters.Remove(w.waiters.Front()).(*waiter)
		w.used += next.bytes
		close(next.admitted)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// A batch of either size is sent at once. A larger one would save next to nothing, and would delay
// the writes of clients that follow it in the log.
const (
	BatchItems = 512
	BatchBytes = 256 << 10
)

// Queue collects items into batches. Safe for concurrent use.
type Queue[E any] struct {
	send func([]E)

	mu      sync.Mutex // Protects the fields below.
	open    *Batch     // Nil if no item waits.
	items   []E
	bytes   int
	due     time.Time
	timer   *time.Timer
	pending map[*Batch]struct{} // The open batch, and those that are being sent.
}

// Batch is a set of items that are sent together.
type Batch struct {
	done  chan struct{}
	flush func() // Sends the batch, unless that has happened.
}

// Done returns a channel that is closed when the send function has returned.
func (b *Batch) Done() <-chan struct{} { return b.done }

// NewQueue returns a Queue that calls send for each batch on a new goroutine. The caller must limit
// the items in flight.
func NewQueue[E any](send func([]E)) *Queue[E] {
	return &Queue[E]{send: send, pending: map[*Batch]struct{}{}}
}

// Add adds items with the given total size to the open batch, which is sent no later than due.
func (q *Queue[E]) Add(due time.Time, bytes int, items ...E) *Batch {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.open == nil {
		b := &Batch{done: make(chan struct{})}
		b.flush = func() {
			q.mu.Lock()
			defer q.mu.Unlock()
			if q.open == b {
				q.flushLocked()
			}
		}
		q.open, q.pending[b] = b, struct{}{}
		q.due, q.timer = due, time.AfterFunc(time.Until(due), b.flush)
	} else if due.Before(q.due) {
		q.due = due
		q.timer.Reset(time.Until(due))
	}
	b := q.open
	q.items, q.bytes = append(q.items, items...), q.bytes+bytes
	if len(q.items) >= BatchItems || q.bytes >= BatchBytes {
		q.flushLocked()
	}
	return b
}

// Flush sends the open batch. It returns when all earlier items are done, or when ctx is.
func (q *Queue[E]) Flush(ctx context.Context) {
	q.mu.Lock()
	if q.open != nil {
		q.flushLocked()
	}
	pending := slices.Collect(maps.Keys(q.pending))
	q.mu.Unlock()
	for _, b := range pending {
		select {
		case <-b.done:
		case <-ctx.Done():
		}
	}
}

func (q *Queue[E]) flushLocked() {
	b, items := q.open, q.items
	q.timer.Stop()
	q.open, q.items, q.bytes = nil, nil, 0
	go func() {
		q.send(items)
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.pending, b)
		close(b.done)
	}()
}

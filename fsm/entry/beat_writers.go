// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"sync"
	"time"
)

// maxWriterWait is how long one commit waits for the other writers, which may be running slow queries.
const maxWriterWait = 100 * time.Millisecond

// Writers counts the rule groups that run on one beat. Their batch is sent as soon as each of them
// waits for it, so a single group never waits.
// The zero value is ready to use. Safe for concurrent use.
type Writers struct {
	mu      sync.Mutex // Protects the fields below.
	count   int
	batch   *Batch
	waiting int // The writers that wait for batch.
}

// Add changes the number of writers.
func (w *Writers) Add(delta int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count += delta
	w.flushIfCompleteLocked()
}

func (w *Writers) flushIfCompleteLocked() {
	if w.batch != nil && w.waiting >= w.count {
		w.batch.flush()
	}
}

// Writer is one of Writers.
type Writer struct {
	Among    *Writers
	Deadline time.Time // From then on, it no longer waits for the others.
}

// AddFor is like Add for an item of w.
func (q *Queue[E]) AddFor(w Writer, bytes int, item E) *Batch {
	all := w.Among
	all.mu.Lock()
	defer all.mu.Unlock()
	wait := min(time.Until(w.Deadline), maxWriterWait)
	b := q.Add(time.Now().Add(wait), bytes, item)
	if all.batch != b {
		all.batch, all.waiting = b, 0
	}
	all.waiting++
	all.flushIfCompleteLocked()
	return b
}

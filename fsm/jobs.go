// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// jobTracker holds the results of the most recent background jobs by ID. It is safe for concurrent
// use.
type jobTracker[T any] struct {
	mu   sync.Mutex // Protects jobs.
	jobs recentMap[*job[T]]
}

type job[T any] struct {
	result T // Valid once done is closed.
	done   chan struct{}
	// tracker records the progress of the job, which wait passes on to its caller.
	tracker progress.Tracker
	// waiters is the number of running calls of wait, and waits the number of finished ones.
	waiters, waits atomic.Int64
	// callerLeft is set while the latest call of wait was canceled, as opposed to a poll that timed out.
	callerLeft atomic.Bool
}

// finish records the job's result. It must be called exactly once.
func (j *job[T]) finish(result T) {
	j.result = result
	close(j.done)
}

// awaitAbandoned calls abandon once nobody has waited for the job during a whole period. It returns
// early if ctx is done.
func (j *job[T]) awaitAbandoned(ctx context.Context, period time.Duration, abandon func()) {
	for {
		before := j.waits.Load()
		select {
		case <-ctx.Done():
			return
		case <-time.After(period):
		}
		if j.waiters.Load() == 0 && j.waits.Load() == before {
			abandon()
			return
		}
	}
}

// begin registers a job. It returns nil if the ID is already known, so that each job runs only
// once.
func (t *jobTracker[T]) begin(id string, limit int) *job[T] {
	j := &job[T]{done: make(chan struct{})}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.jobs.add(id, j, limit) {
		return nil
	}
	return j
}

// forget removes a job, so that begin accepts its ID again.
func (t *jobTracker[T]) forget(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.jobs.known, id)
	t.jobs.order = slices.DeleteFunc(t.jobs.order, func(x string) bool { return x == id })
}

// wait waits for a job to finish. It returns ErrUnknownTask if the job has not begun or has been
// evicted.
func (t *jobTracker[T]) wait(ctx context.Context, id string) (result T, err error) {
	t.mu.Lock()
	j := t.jobs.known[id]
	t.mu.Unlock()
	if j == nil {
		return result, ErrUnknownTask
	}
	j.callerLeft.Store(false)
	j.waiters.Add(1)
	defer j.waiters.Add(-1)
	defer j.waits.Add(1)
	defer progress.Follow(ctx, &j.tracker)()
	select {
	case <-j.done:
		return j.result, nil
	case <-ctx.Done():
		j.callerLeft.Store(errors.Is(ctx.Err(), context.Canceled))
		return result, ctx.Err()
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querystats

import (
	"context"

	"github.com/deucaliondb/deucalion/internal/cpu"
)

// A measured goroutine occupies a thread even while it waits for a client or for object storage, and
// Go crashes if it runs out of threads. Goroutines beyond these limits are therefore not measured.
// The limit for workers is lower, because one query can have many.
const (
	maxThreads       = 256
	maxWorkerThreads = 192
)

// stopwatch charges the CPU time of one goroutine to a query.
type stopwatch struct {
	watch   cpu.Stopwatch
	running bool
}

func (s *stopwatch) start(q *Query, limit int64) {
	if q.recorder.threads.Add(1) > limit {
		q.recorder.threads.Add(-1)
		return
	}
	s.watch, s.running = cpu.StartStopwatch(), true
}

func (s *stopwatch) stop(q *Query) {
	if s.running {
		s.running = false
		q.cpu.Add(int64(s.watch.Stop()))
		q.recorder.threads.Add(-1)
	}
}

// Worker returns a function that runs work and charges its CPU time to the query in ctx, if any. The
// function must run on a goroutine of its own. Many short or waiting workers should not use it,
// because each costs a switch of threads.
func Worker(ctx context.Context, work func()) func() {
	q := FromContext(ctx)
	if q == nil {
		return work
	}
	return func() {
		var s stopwatch
		s.start(q, maxWorkerThreads)
		defer s.stop(q)
		work()
	}
}

// TakeSlot blocks until it can send to slots, and sets the query in ctx as queued meanwhile.
func TakeSlot(ctx context.Context, slots chan<- struct{}) error {
	select {
	case slots <- struct{}{}:
		return nil
	default:
	}
	q := FromContext(ctx)
	q.SetQueued(true)
	defer q.SetQueued(false)
	select {
	case slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// SetQueued sets whether the query waits for a slot. A queued query occupies no thread. Only the
// goroutine that called Begin may call it.
func (q *Query) SetQueued(queued bool) {
	switch {
	case q == nil, q.queued.Swap(queued) == queued:
	case queued:
		q.own.stop(q)
	default:
		q.own.start(q, maxThreads)
	}
}

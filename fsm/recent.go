// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// recentMap is a map from IDs to values that evicts the oldest ID when it is full.
type recentMap[V any] struct {
	order []string // IDs, oldest first.
	known map[string]V
}

// add inserts id and reports whether it was new. limit is the capacity of the map.
func (r *recentMap[V]) add(id string, v V, limit int) bool {
	if _, ok := r.known[id]; ok {
		return false
	}
	if r.known == nil {
		r.known = map[string]V{}
	}
	if len(r.order) == limit {
		delete(r.known, r.order[0])
		r.order = r.order[1:]
	}
	r.order = append(r.order, id)
	r.known[id] = v
	return true
}

// jobTracker holds the results of the most recent background jobs by ID. It is safe for concurrent
// use.
type jobTracker[T any] struct {
	mu   sync.Mutex // Protects jobs.
	jobs recentMap[*job[T]]
}

type job[T any] struct {
	result T // Valid once done is closed.
	done   chan struct{}
}

// finish records the job's result. It must be called exactly once.
func (j *job[T]) finish(outcome T) {
	j.result = outcome
	close(j.done)
}

// begin registers a job. It returns nil if the ID is already known, so that each job runs only
// once.
func (o *jobTracker[T]) begin(id string, limit int) *job[T] {
	j := &job[T]{done: make(chan struct{})}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.jobs.add(id, j, limit) {
		return nil
	}
	return j
}

// forget removes a job, so that begin accepts its ID again.
func (o *jobTracker[T]) forget(id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.jobs.known, id)
	o.jobs.order = slices.DeleteFunc(o.jobs.order, func(x string) bool { return x == id })
}

// wait waits for a job to finish. It returns ErrUnknownTask if the job has not begun or has been
// evicted.
func (o *jobTracker[T]) wait(ctx context.Context, id string) (outcome T, err error) {
	o.mu.Lock()
	j := o.jobs.known[id]
	o.mu.Unlock()
	if j == nil {
		return outcome, ErrUnknownTask
	}
	select {
	case <-j.done:
		return j.result, nil
	case <-ctx.Done():
		return outcome, ctx.Err()
	}
}

const (
	// maxLoggedDeletes and maxLoggedDeleteBytes limit the size of a deleteLog.
	maxLoggedDeletes     = 1024
	maxLoggedDeleteBytes = 1 << 20
)

// deleteLog holds the most recent deletes, so that a node that missed some of them can apply them
// to its own blocks during snapshot catch-up instead of downloading all blocks again. It is part of
// the replicated state.
type deleteLog struct {
	// list contains every delete with an index greater than since.
	since uint64
	list  []snapshot.Delete // Sorted by index.
	bytes int
	// newest is an upper bound for the index of the latest delete. Any goroutine may read it.
	newest atomic.Uint64
}

func (l *deleteLog) add(index uint64, payload []byte) {
	l.list = append(l.list, snapshot.Delete{Index: index, Payload: slices.Clone(payload)})
	l.bytes += len(payload)
	l.newest.Store(index)
	for len(l.list) > maxLoggedDeletes || l.bytes > maxLoggedDeleteBytes {
		l.since = l.list[0].Index
		l.bytes -= len(l.list[0].Payload)
		l.list = l.list[1:]
	}
}

// reset loads the deletes of a snapshot taken at index. since is nil for snapshot format version 1,
// which does not record deletes.
func (l *deleteLog) reset(index uint64, since *uint64, list []snapshot.Delete) {
	if since != nil {
		index = *since
	}
	l.since, l.list, l.bytes = index, nil, 0
	l.newest.Store(index)
	for _, d := range list {
		l.add(d.Index, d.Payload)
	}
}

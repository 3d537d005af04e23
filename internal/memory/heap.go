// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"runtime"
	"runtime/metrics"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Heap is the view that a Policy has of the Go runtime.
type Heap interface {
	// Limit returns the memory limit in bytes, or Unlimited.
	Limit() int64
	// Live returns the live heap that the last garbage collection found, and the number of
	// collections so far.
	Live() (bytes int64, collections uint64)
	// Collect runs a garbage collection.
	Collect()
}

type processHeap struct{}

func (processHeap) Limit() int64          { return Limit() }
func (processHeap) Live() (int64, uint64) { return Live() }
func (processHeap) Collect()              { runtime.GC() }

const (
	// The estimate of untracked memory is the median of the last numObservations, which are at least
	// observationSpacing apart. That ignores bursts, such as a compaction, and reservations that
	// have not been allocated yet.
	numObservations    = 9
	observationSpacing = time.Second
	// maxObservationAge is the age at which Refresh replaces the latest observation. An idle process
	// collects garbage only every two minutes.
	maxObservationAge = 10 * time.Second
)

// heapMonitor estimates the part of the live heap that no consumer reports: targets, alerts,
// remote_write queues, the state of service discovery and so on.
type heapMonitor struct {
	Heap
	tracked func() int64

	limit, untracked atomic.Int64
	closed           atomic.Bool

	mu           sync.Mutex // Protects the fields below.
	observations []int64    // Oldest first.
	observedAt   time.Time
}

func newHeapMonitor(h Heap, tracked func() int64) *heapMonitor {
	m := &heapMonitor{Heap: h, tracked: tracked, observations: make([]int64, numObservations)}
	m.limit.Store(h.Limit())
	return m
}

// observeCollections calls observe after every garbage collection until the policy is closed. Only
// at that moment can the live heap be compared with the tracked bytes.
func (m *heapMonitor) observeCollections() {
	runtime.AddCleanup(new(*byte), func(m *heapMonitor) {
		if !m.closed.Load() {
			m.observe()
			m.observeCollections()
		}
	}, m)
}

func (m *heapMonitor) observe() {
	m.limit.Store(m.Limit())
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.observedAt) < observationSpacing {
		return
	}
	live, _ := m.Live()
	m.observations, m.observedAt = append(m.observations[1:], max(0, live-m.tracked())), time.Now()
	m.untracked.Store(slices.Sorted(slices.Values(m.observations))[numObservations/2])
}

// isOutdated reports whether another observation could lower the estimate by more than tolerance.
func (m *heapMonitor) isOutdated(tolerance int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	age, estimate := time.Since(m.observedAt), m.untracked.Load()
	if estimate <= baseBytes+tolerance || age < observationSpacing {
		return false
	}
	return age >= maxObservationAge || m.observations[numObservations-1] < estimate-tolerance
}

// Observe records the result of a garbage collection of a simulated heap. See NewWithHeap.
func (p *Policy) Observe() { p.heap.observe() }

// Refresh follows a change of the memory limit. If retained data is about to be rejected because of
// untracked memory that may have been freed since, it also runs a garbage collection. Call it
// periodically.
func (p *Policy) Refresh() {
	if p == nil {
		return
	}
	p.heap.limit.Store(p.heap.Limit())
	pool := fraction(p.usable(), retainedShare)
	if p.usage().retained() > pool/10*9 && p.heap.isOutdated(p.Limit()/50) {
		p.heap.Collect()
		p.heap.observe()
	}
}

// Collect runs a garbage collection.
func (p *Policy) Collect() { p.runtime().Collect() }

// Critical reports whether the live heap is close to the memory limit, which means that some work
// uses more than it has reserved. The caller should abort its largest work, but only once per value
// of collections, because the effect shows in the next collection. It takes a few microseconds.
func (p *Policy) Critical() (critical bool, collections uint64) {
	live, collections := p.runtime().Live()
	return live > fraction(p.Limit(), criticalShare), collections
}

// Overfull reports whether the heap, including its garbage, has nearly reached the memory limit.
// Unlike Critical, it does not lag behind by a collection. A simulated heap is overfull if it is
// critical.
func (p *Policy) Overfull() bool {
	if p.runtime() != (processHeap{}) {
		critical, _ := p.Critical()
		return critical
	}
	s := [...]metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(s[:])
	return int64(s[0].Value.Uint64()) > fraction(p.Limit(), overfullShare)
}

func (p *Policy) runtime() Heap {
	if p == nil {
		return processHeap{}
	}
	return p.heap.Heap
}

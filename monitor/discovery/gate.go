// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"context"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// timeSlice is how long after the start of its turn a worker may resume without queueing again.
	timeSlice = 10 * time.Millisecond
	// maxTurn is how long a slow worker can hold up the others while no CPU is idle.
	maxTurn = 2 * time.Second
	// maxRest limits the time after a turn that is reserved for other work.
	maxRest = time.Second
	// minPoll is the shortest time between two checks of the first worker in the queue.
	minPoll = time.Millisecond
)

// gate gives workers turns on the CPUs, in the order of their arrival. They may use idle CPUs, but on
// a busy node they compute one at a time, and for half of the time.
//
// A discoverer can neither yield while it decodes nor announce that it waits for the network. The
// fixed lease of a cpu.Scheduler would expire during each decoding on a slow CPU, until all
// run at once. A gate asks the Go runtime whether goroutines are computing instead.
type gate struct {
	cpus int
	busy func() int // Counts the other goroutines that use a CPU or wait for one.
	head fifoLock   // Held by the first worker in the queue.

	mu     sync.Mutex // Protects latest.
	latest turn
}

// turn is a period in which a worker computes.
type turn struct {
	worker     *worker
	start, end time.Time // end is zero while the turn lasts.
	busyBefore int
}

func newGate() *gate {
	return &gate{cpus: cpu.Count(), busy: busyGoroutines, head: make(fifoLock, 1)}
}

func busyGoroutines() int {
	samples := []metrics.Sample{{Name: "/sched/goroutines/running:goroutines"}, {Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(samples)
	return int(samples[0].Value.Uint64()+samples[1].Value.Uint64()) - 1
}

// tryStart starts a turn of w and returns 0, or else returns the time until the next attempt.
func (g *gate) tryStart(w *worker) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	t, now, busy := &g.latest, time.Now(), g.busy()
	age := now.Sub(t.start)
	if age < minPoll && t.end.IsZero() {
		return minPoll // The worker may still be in the system calls that read its input.
	}
	// Queries and scrapes each keep up to one goroutine per CPU busy. Without that bound, fluctuations
	// of the count could admit any number of workers.
	blocked := busy <= min(t.busyBefore, 2*g.cpus)
	if t.end.IsZero() && (blocked || age >= maxTurn) {
		t.end = t.start.Add(min(age, maxTurn))
	}
	rested := !t.end.IsZero() && now.Sub(t.end) >= min(t.end.Sub(t.start), maxRest)
	hasIdleCPU := busy < max(1, g.cpus/2)
	if !rested && !hasIdleCPU {
		return minPoll + age/8
	}
	*t = turn{worker: w, start: now, busyBefore: busy}
	return 0
}

// worker is one mechanism. All its goroutines share a turn and a place in the queue, so a request that
// times out in the queue leaves its place to the retry. Safe for concurrent use.
type worker struct {
	gate   *gate
	queued fifoLock
}

func (g *gate) newWorker() *worker { return &worker{gate: g, queued: make(fifoLock, 1)} }

// resume waits until w may compute, or until ctx is done.
func (w *worker) resume(ctx context.Context) {
	if !w.queued.lock(ctx) {
		return
	}
	defer w.queued.unlock()
	if w.continueTurn() || !w.gate.head.lock(ctx) {
		return
	}
	defer w.gate.head.unlock()
	for {
		wait := w.gate.tryStart(w)
		if wait == 0 || !timeutil.Sleep(ctx, wait) {
			return
		}
	}
}

func (w *worker) continueTurn() bool {
	w.gate.mu.Lock()
	defer w.gate.mu.Unlock()
	t := &w.gate.latest
	usedUp := !t.end.IsZero() && time.Since(t.start) >= timeSlice
	if t.worker != w || usedUp {
		return false
	}
	t.end = time.Time{}
	return true
}

// pause ends the turn of w, if it has one.
func (w *worker) pause() {
	w.gate.mu.Lock()
	defer w.gate.mu.Unlock()
	t := &w.gate.latest
	if t.worker == w && t.end.IsZero() {
		t.end = time.Now()
	}
}

// fifoLock is a mutex that is granted in order, and whose waits can be canceled. Its capacity is 1.
type fifoLock chan struct{}

func (l fifoLock) lock(ctx context.Context) bool {
	select {
	case l <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (l fifoLock) unlock() { <-l }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package cpu shares the CPUs among queries and among scrapes. It also counts the CPUs, detects an
// exhausted CPU quota, and measures the CPU time of a goroutine.
//
// The Go runtime gives all runnable goroutines an equal share of the CPU time, and runs a goroutine
// that has just woken up only after those before it have used their time. So a dozen queries delay
// every step of Raft and of a rule group, and leave them too little time to keep up.
//
// A Scheduler lets only as many tasks compute at once as there are CPUs; the others sleep. A task
// calls Yield between small units of work, and Block before it waits for another system.
//
// A slot is a lease. A task that does not call Yield in time continues without its slot, and queues
// again at its next call. So code that cannot yield, or that blocks without saying so, delays other
// tasks only briefly, and the scheduler can never be part of a deadlock.
//
// The tasks of the query engine's scheduler are PromQL queries, label and series calls, and the
// lists of targets, rules and alerts. Rules go first. Scrapes have schedulers of their own.
package cpu

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// timeSlice is how long a task computes before it lets others run.
	timeSlice = 2 * time.Millisecond
	// lease is how long a task that does not yield keeps its slots while others wait.
	lease = 50 * time.Millisecond
)

// A task that joins the queue may be overtaken during this number of time slices. Priorities are
// not strict, because a slow rule would then stop all queries.
const (
	ruleDelay       = 0
	shortQueryDelay = 4 // The query has not used up a time slice yet.
	longQueryDelay  = 32
)

// Scheduler assigns slots to tasks. Safe for concurrent use.
type Scheduler struct {
	countSlots func() int
	epoch      time.Time
	waiting    atomic.Int64 // length of queue; written with mu held

	mu          sync.Mutex // protects the fields below and the mutable fields of each Task
	slots, used int
	counted     time.Time // when slots was set
	grants      uint64    // number of time slices so far, which is the clock of the queue
	queue       []*Task   // sorted by due
	// unleased has the running tasks for which no other has waited yet. They have no timer, because
	// setting one can wake a thread, which is a notable part of the cost of a small query.
	unleased []*Task
}

// NewScheduler returns a scheduler with as many slots as the function returns, which must be at
// least 1.
func NewScheduler(countSlots func() int) *Scheduler {
	return &Scheduler{countSlots: countSlots, epoch: time.Now(), slots: countSlots(), counted: time.Now()}
}

// TaskOptions describe a task.
type TaskOptions struct {
	// Rule gives the task priority.
	Rule bool
	// Stalled is called whenever a wait that was announced with Block has lasted for StallTime.
	// Optional.
	Stalled   func()
	StallTime time.Duration
}

// Task is the CPU-bound work of one query. All its goroutines run and sleep together. Yield,
// Widen, Release and End do nothing for a nil Task.
type Task struct {
	scheduler *Scheduler
	opts      TaskOptions
	// sliceEnd is the end of the time slice, counted from the epoch. It is 0 if the task has no slot.
	sliceEnd atomic.Int64

	granted chan struct{} // closed when the task leaves the queue; nil if it is not queued
	width   int           // number of slots
	due     uint64
	ran     time.Duration
	expiry  *time.Timer
	ended   bool
}

type taskKey struct{}

// Begin returns a task, and a context that carries it. The task takes no slot before its first call
// of Yield. The caller must call End.
func (s *Scheduler) Begin(ctx context.Context, o TaskOptions) (context.Context, *Task) {
	t := &Task{scheduler: s, opts: o, width: 1}
	return context.WithValue(ctx, taskKey{}, t), t
}

// TaskFromContext returns the task in ctx, or nil.
func TaskFromContext(ctx context.Context) *Task {
	t, _ := ctx.Value(taskKey{}).(*Task)
	return t
}

// Yield blocks until the task may compute, or until ctx is done. It is cheap enough to be called
// for each series. The caller must not hold a lock.
func (t *Task) Yield(ctx context.Context) {
	if t == nil || t.mayContinue() || ctx.Err() != nil {
		return
	}
	// The goroutines that are not tasks run first. The task keeps its slot meanwhile, because
	// another task would take the CPU from them.
	if t.scheduler.Waiting() > 0 {
		runtime.Gosched()
	}
	if granted := t.enqueue(); granted != nil {
		select {
		case <-granted:
		case <-ctx.Done():
		}
	}
}

// IsContended reports whether other tasks wait for a slot. t may be nil.
func (t *Task) IsContended() bool { return t != nil && t.scheduler.Waiting() > 0 }

// mayContinue reports whether the task has a slot that it need not hand over yet.
func (t *Task) mayContinue() bool {
	end := t.sliceEnd.Load()
	return end != 0 && (t.scheduler.Waiting() == 0 || t.scheduler.now() < end)
}

// enqueue ends the time slice and asks for the next one. It returns a channel that is closed when
// the task may continue, or nil if it may do so at once.
func (t *Task) enqueue() <-chan struct{} {
	s := t.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	// Another goroutine of the task may have come first.
	if t.ended || t.granted != nil || s.now() < t.sliceEnd.Load() {
		return t.granted
	}
	t.vacate()
	t.due, t.granted = s.grants+t.delay(), make(chan struct{})
	i, _ := slices.BinarySearchFunc(s.queue, t.due+1, func(x *Task, due uint64) int { return cmp.Compare(x.due, due) })
	s.queue = slices.Insert(s.queue, i, t)
	s.dispatch()
	return t.granted
}

func (t *Task) delay() uint64 {
	switch {
	case t.opts.Rule:
		return ruleDelay
	case t.ran < timeSlice:
		return shortQueryDelay
	}
	return longQueryDelay
}

// Widen lets the task use up to n slots, as far as they are idle, and returns the number of
// goroutines that it may run. A wide task still continues as soon as one slot is free, so that
// narrow tasks cannot starve it.
func (t *Task) Widen(n int) int {
	if t == nil {
		return 1
	}
	s := t.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	running := t.sliceEnd.Load() != 0
	if running {
		s.used -= t.width
	}
	if t.width = max(1, min(n, s.slots-s.used-len(s.queue))); running {
		s.used += t.width
	}
	s.dispatch()
	return t.width
}

// Release gives up the task's slots until its next call of Yield.
func (t *Task) Release() {
	if t == nil {
		return
	}
	t.scheduler.mu.Lock()
	defer t.scheduler.mu.Unlock()
	t.vacate()
	t.scheduler.dispatch()
}

// Block announces that the task in ctx, if any, waits for another system, such as object storage.
// It releases the task's slots. The caller must call done after the wait. Neither function blocks.
func Block(ctx context.Context) (done func()) {
	t := TaskFromContext(ctx)
	t.Release()
	if t == nil || t.opts.Stalled == nil {
		return func() {}
	}
	stall := time.AfterFunc(t.opts.StallTime, t.opts.Stalled)
	return func() { stall.Stop() }
}

// End finishes the task. Yield no longer blocks afterwards.
func (t *Task) End() {
	if t == nil {
		return
	}
	s := t.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	t.ended = true
	if t.granted != nil {
		s.queue = slices.DeleteFunc(s.queue, func(x *Task) bool { return x == t })
		t.wake()
	}
	t.vacate()
	s.dispatch()
}

// Slots returns the number of slots.
func (s *Scheduler) Slots() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slots
}

// Waiting returns the number of tasks that wait for a slot.
func (s *Scheduler) Waiting() int { return int(s.waiting.Load()) }

func (s *Scheduler) now() int64 { return int64(time.Since(s.epoch)) }

// dispatch assigns the free slots. s.mu must be held.
func (s *Scheduler) dispatch() {
	if time.Since(s.counted) >= recountInterval {
		s.slots, s.counted = s.countSlots(), time.Now()
	}
	for len(s.queue) > 0 && s.used < s.slots {
		t := s.queue[0]
		s.queue = slices.Delete(s.queue, 0, 1)
		s.used += t.width
		s.grants++
		t.sliceEnd.Store(s.now() + int64(timeSlice))
		s.unleased = append(s.unleased, t)
		t.wake()
	}
	if len(s.queue) > 0 {
		for _, t := range s.unleased {
			t.expiry = time.AfterFunc(lease, t.Release)
		}
		s.unleased = nil
	}
	s.waiting.Store(int64(len(s.queue)))
}

// wake resumes the goroutines of a task that has left the queue. The scheduler's mutex must be held.
func (t *Task) wake() {
	close(t.granted)
	t.granted = nil
}

// vacate frees the task's slots, if it has any. The scheduler's mutex must be held.
func (t *Task) vacate() {
	end := t.sliceEnd.Swap(0)
	if end == 0 {
		return
	}
	if i := slices.Index(t.scheduler.unleased, t); i >= 0 {
		t.scheduler.unleased = slices.Delete(t.scheduler.unleased, i, i+1)
	} else {
		t.expiry.Stop()
	}
	t.ran += time.Duration(t.scheduler.now()-end) + timeSlice
	t.scheduler.used -= t.width
}

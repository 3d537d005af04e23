// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package readbudget keeps queries and other read requests within the memory limit of the process.
//
// Each read reserves its estimated memory from a shared Budget before allocating it. A read that
// does not fit waits for others to finish, and a read that would not fit even alone is rejected.
// Without this, a load balancer would retry an oversized query on each node in turn and run them
// all out of memory.
//
// The size of the budget is the burst allowance of memory.Queries. Package query reserves the
// memory of PromQL queries; other reads are charged for the series that they select.
//
// A read yields to writes, and a slow client to other clients (yield.go).
package readbudget

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// Options configures a Budget.
type Options struct {
	// MaxWait is the maximum time that a read waits for memory.
	MaxWait    time.Duration
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// Track registers a read with crash-loop protection. It returns a function to call when the
	// read finishes, or an error if the read is quarantined. Optional.
	Track func(ctx context.Context, text string) (end func(), err error)
	// Memory is the node's memory policy. Optional.
	Memory *memory.Policy
}

// Budget is the memory shared by all reads. Safe for concurrent use.
type Budget struct {
	opts    Options
	metrics *budgetMetrics

	// The atomics are written with mu held, and read by the memory policy.
	reserved atomic.Int64 // bytes reserved by all reads
	wanted   atomic.Int64 // bytes that the first waiter needs other consumers to free

	mu          sync.Mutex // protects the fields below and the mutable fields of each Read
	lastSeq     uint64
	reads       map[*Read]struct{} // running reads
	queue       []*waiter          // waiters for memory, sorted by compareWaiters
	turn        *Read              // the read that may reserve incrementally, or nil
	turnQueue   []*waiter          // waiters for the turn
	abortedAtGC uint64             // GC count when abortLargest last aborted a read
	garbage     garbage

	began   chan struct{} // Wakes watch when a read begins.
	stop    chan struct{}
	stopped sync.WaitGroup
}

// Read tracks the memory reservation of one running read request. It must be used by one goroutine
// at a time.
type Read struct {
	budget     *Budget
	kind, text string
	rule       bool
	seq        uint64 // increases with each call of Begin
	began      time.Time
	cancel     context.CancelCauseFunc

	// These are in nanoseconds. See BeginWrite.
	writeBegan atomic.Int64 // since began, or 0 between writes
	clientWait atomic.Int64 // total of the finished writes

	pins         []*Pin
	queuedBehind string // See QueueBehind.

	done     func() // returned by Options.Track; may be nil
	reserved int64
	peak     int64 // highest value of reserved
	waiting  bool  // blocked on memory or on the turn
	err      error // the *Error that aborted the read, or nil
}

// New returns a Budget and starts a goroutine that monitors the heap. The caller must call Close.
func New(o Options) *Budget {
	b := &Budget{opts: o, reads: map[*Read]struct{}{}, began: make(chan struct{}, 1), stop: make(chan struct{})}
	b.metrics = newMetrics(b, o.Registerer)
	o.Memory.Track(memory.Queries, func() int64 { return b.reserved.Load() + b.wanted.Load() })
	b.stopped.Go(b.watch)
	return b
}

// Close stops the goroutine that monitors the heap.
func (b *Budget) Close() error {
	close(b.stop)
	b.stopped.Wait()
	return nil
}

type contextKey struct{}

// FromContext returns the Read in ctx, or nil if there is none.
func FromContext(ctx context.Context) *Read {
	r, _ := ctx.Value(contextKey{}).(*Read)
	return r
}

// Unmetered returns a context in which work reserves no memory, but is still canceled if the read in
// ctx is aborted. It is for a caller that drops each series before it reads the next, because the
// storage reserves memory as if all selected series were kept.
func Unmetered(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, nil)
}

// Begin starts a read. kind is the HTTP path or gRPC method, and text is the query or the
// selectors. Work done with the returned context is charged to the read, and the context is
// canceled if the read is aborted. A quarantined read is aborted immediately; see Refusal. The
// caller must call End in every case.
func (b *Budget) Begin(ctx context.Context, kind, text string) (context.Context, *Read) {
	r := &Read{budget: b, kind: kind, text: text, rule: kind == KindRule, began: time.Now()}
	ctx, r.cancel = context.WithCancelCause(context.WithValue(ctx, contextKey{}, r))
	if b.opts.Track != nil && !r.rule { // The rule manager registers rule queries itself.
		done, err := b.opts.Track(ctx, cmp.Or(text, kind))
		if r.done = done; err != nil {
			r.err = &Error{reasonQuarantined, err.Error()}
			r.cancel(r.err)
			b.metrics.aborted.WithLabelValues(reasonQuarantined).Inc()
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lastSeq++
	r.seq = b.lastSeq
	b.reads[r] = struct{}{}
	select {
	case b.began <- struct{}{}:
	default:
	}
	return ctx, r
}

// KindRule is the kind of rule queries. They have priority, so that dashboards cannot delay alerts.
const KindRule = "rule"

// IsRule reports whether r is a rule query.
func (r *Read) IsRule() bool { return r.rule }

// End finishes the read and releases its reservation. Call it once the read's memory is no longer
// referenced.
func (r *Read) End() {
	r.cancel(nil)
	if r.done != nil {
		defer r.done()
	}
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	b.passTurn(r)
	delete(b.reads, r)
	b.release(r, r.reserved)
}

// Err returns the reason why the read was rejected or aborted, or nil if it was not.
func (r *Read) Err() error {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	return r.err
}

const (
	// 1/headroomDivisor of the budget is kept for rule queries and small reads.
	headroomDivisor = 8
	// A read is small if it reserves at most 1/smallDivisor of the budget.
	smallDivisor = 256
	// A read is large if it reserves more than 1/largeDivisor of the budget.
	largeDivisor = 16
)

// capacity returns the bytes that all reads together may currently reserve.
func (b *Budget) capacity() int64 { return b.opts.Memory.BurstAllowance(memory.Queries) }

// maxCapacity returns the capacity once the node has finished its other work.
func (b *Budget) maxCapacity() int64 { return b.opts.Memory.MaxBurstAllowance(memory.Queries) }

// Available returns the bytes that r could still reserve if there were no other reads.
func (r *Read) Available() int64 {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	return r.limit(r.budget.capacity()) - r.reserved
}

// MaxAvailable is like Available once the node has finished its other work. Asking for more aborts r.
func (r *Read) MaxAvailable() int64 { return r.limit(r.budget.maxCapacity()) - r.Reserved() }

// limit returns the part of capacity that r may use, unless it is small.
func (r *Read) limit(capacity int64) int64 {
	if r.rule {
		return capacity
	}
	return capacity - capacity/headroomDivisor
}

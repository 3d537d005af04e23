// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package admission keeps all reads of this process within its memory. Each has an account of what it is about to hold. One that finds no room
// waits until others have ended, and one that would not even fit alone is refused: a load balancer would carry it to the next node, and end
// one after the other.
package admission

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"runtime"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/util/memory"
)

// Options configure a Budget.
type Options struct {
	// Patience is how long a read may wait for memory.
	Patience   time.Duration
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// Hold notes that a read begins, and returns what notes its end, or the reason why it must not begin. May be nil.
	Hold func(ctx context.Context, text string) (end func(), err error)
	// Series is how many series there are.
	Series func() int64
	// Limit, Live and Collect take the place of memory.Limit, memory.Live and runtime.GC, for tests. May be nil.
	Limit   func() int64
	Live    func() (bytes int64, collections uint64)
	Collect func()
}

// Budget is the memory that all reads share. Goroutine-safe.
type Budget struct {
	opts    Options
	metrics *budgetMetrics

	mu    sync.Mutex // protects the following, and what Read says
	heap  measure
	held  int64 // by all reads
	begun uint64
	reads map[*Read]struct{} // under way
	queue []*claim           // what is waited for, in the order in which it is granted
	turn  *Read              // the one that takes its memory in parts, nil if there is none
	turns []*claim           // who waits for that
	stuck uint64             // garbage collections when nobody could go on any more, 0 while somebody can
	ended uint64             // garbage collections when the last resort was taken

	stop    chan struct{}
	stopped sync.WaitGroup
}

// Read is a read that is under way. The methods of one read are called by one goroutine at a time.
type Read struct {
	budget     *Budget
	kind, text string
	rule       bool
	number     uint64 // in the order of their beginning
	began      time.Time
	cancel     context.CancelCauseFunc
	plan       *plan // of the PromQL query that is being evaluated

	done  func() // see Options.Hold; may be nil
	held  int64
	waits bool  // for memory, or its turn
	err   error // an *Error: why it was ended
}

// New returns a Budget that Close ends.
func New(o Options) *Budget {
	if o.Limit == nil {
		o.Limit = memory.Limit
	}
	if o.Live == nil {
		o.Live, o.Collect = memory.Live, runtime.GC
	}
	b := &Budget{opts: o, reads: map[*Read]struct{}{}, stop: make(chan struct{})}
	b.metrics = newMetrics(b, o.Registerer)
	b.stopped.Go(b.watch)
	return b
}

// Close ends the watch over the memory.
func (b *Budget) Close() error {
	close(b.stop)
	b.stopped.Wait()
	return nil
}

type key struct{}

// from is the read that ctx belongs to, nil if there is none.
func from(ctx context.Context) *Read {
	r, _ := ctx.Value(key{}).(*Read)
	return r
}

// Begin is where every read begins. kind is the path or the method that was called, text the query or the selectors. What is done with the
// context belongs to the read, and stops when that is ended. End must be called. A read that must not begin is ended at once, see Refusal.
func (b *Budget) Begin(ctx context.Context, kind, text string) (context.Context, *Read) {
	r := &Read{budget: b, kind: kind, text: text, rule: kind == KindRule, began: time.Now()}
	ctx, r.cancel = context.WithCancelCause(context.WithValue(ctx, key{}, r))
	if b.opts.Hold != nil && !r.rule { // the ruler knows of its rules
		done, err := b.opts.Hold(ctx, cmp.Or(text, kind))
		if r.done = done; err != nil {
			r.err = &Error{suspect, err.Error()}
			r.cancel(r.err)
			b.metrics.ended.WithLabelValues(suspect).Inc()
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.begun++
	r.number = b.begun
	b.reads[r] = struct{}{}
	return ctx, r
}

// KindRule is the kind of the queries of rules. They go first: what people look at must not hold up alerts.
const KindRule = "rule"

// End is where every read ends: nothing of it is in memory any more.
func (r *Read) End() {
	r.cancel(nil)
	if r.done != nil {
		defer r.done()
	}
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pass(r)
	if r.held >= much {
		b.look()
	}
	b.held -= r.held
	r.held = 0
	delete(b.reads, r)
	b.grant()
}

// Err tells why the read was ended, nil if it was not.
func (r *Read) Err() error {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	return r.err
}

// Parts of the memory limit.
const (
	// forLive is what may be alive: the rest is for garbage, without which the collector would run all the time.
	forLive = 0.75
	// lastResort is what must not be alive, whatever the accounts say.
	lastResort = 0.9
	// spare is the part of the budget that is kept for rules and for small reads, one in spare.
	spare = 8
	// smallPart is the part of the budget up to which a read is small, one in smallPart.
	smallPart = 256
)

// room is what reads may hold together.
func (b *Budget) room() int64 {
	limit := b.opts.Limit()
	if limit == math.MaxInt64 {
		return limit
	}
	return max(0, int64(float64(limit)*forLive)-b.heap.base)
}

// most is what one read may hold.
func (b *Budget) most() int64 { return b.room() / spare * (spare - 1) }

// ever is what no read may hold, however little else there is.
func (b *Budget) ever() int64 { return int64(float64(b.opts.Limit())*forLive) / spare * (spare - 1) }

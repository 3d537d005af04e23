// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/internal/cpu"
)

// waiter is a read that is queued for memory or for the turn (see acquireTurn).
type waiter struct {
	*Read
	*Claim
	// starvedSince is when the waiter was found not to fit even without other reads, or zero.
	starvedSince time.Time
	done         chan struct{} // closed when the waiter leaves the queue
}

// Claim is an amount of memory that a read asks for.
type Claim struct {
	Bytes int64
	// Optional is reserved in addition, as far as it fits once the running reads have finished. A
	// rule query does not wait for them. The capacity changes all the time, so the amount is decided
	// only when the claim is granted, and is then added to Bytes.
	Optional int64
}

// reserve adds bytes to the read's reservation, and blocks until the budget has that much
// available. Call it before allocating the memory.
func (r *Read) reserve(ctx context.Context, bytes int64) error {
	return r.Acquire(ctx, &Claim{Bytes: bytes})
}

// Acquire blocks until it can add x to the read's reservation.
func (r *Read) Acquire(ctx context.Context, x *Claim) error {
	if err := r.acquire(ctx, x); err != nil {
		return err
	}
	r.freeGarbage()
	return nil
}

// TryAcquire is like Acquire, but returns false instead of waiting. It is for a read that holds much
// memory, because several of those would deadlock.
func (r *Read) TryAcquire(x *Claim) bool {
	b := r.budget
	b.mu.Lock()
	behind := len(b.queue) > 0 && compareWaiters(b.queue[0], &waiter{Read: r}) < 0
	ok := b.tryReserve(r, x, behind)
	b.mu.Unlock()
	if ok {
		r.freeGarbage()
	}
	return ok
}

// acquire implements Acquire.
func (r *Read) acquire(ctx context.Context, x *Claim) error {
	b := r.budget
	b.mu.Lock()
	if r.err != nil || *x == (Claim{}) || b.tryReserve(r, x, len(b.queue) > 0) || r.abortIfTooLarge(x.Bytes) {
		defer b.mu.Unlock()
		return r.err
	}
	c := &waiter{Read: r, Claim: x, done: make(chan struct{})}
	i, _ := slices.BinarySearchFunc(b.queue, c, compareWaiters)
	b.queue = slices.Insert(b.queue, i, c)
	r.waiting = true
	b.metrics.waited.Inc()
	b.grant() // An optional claim no longer waits for this read.
	b.mu.Unlock()
	err := r.wait(ctx, c.done)
	b.mu.Lock()
	defer b.mu.Unlock()
	if slices.Contains(b.queue, c) {
		b.dequeue(c)
		b.grant() // This waiter may have blocked others.
	}
	return cmp.Or(r.err, err)
}

// abortIfTooLarge aborts the read if it could not reserve bytes more even on an otherwise idle
// node, and reports whether it did. The budget's mutex must be held.
func (r *Read) abortIfTooLarge(bytes int64) bool {
	limit := r.limit(r.budget.maxCapacity())
	if bytes <= limit-r.reserved {
		return false
	}
	r.abort(tooLargeError(r.reserved+bytes, limit))
	return true
}

// wait blocks until it can receive from done. It returns an error if ctx is done first, or once
// Options.MaxWait has elapsed since the read began.
func (r *Read) wait(ctx context.Context, done <-chan struct{}) error {
	cpu.TaskFromContext(ctx).Release()
	timeout := time.NewTimer(r.budget.opts.MaxWait - time.Since(r.began))
	defer timeout.Stop()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return r.waitError(ctx)
	case <-timeout.C:
		return r.budget.busyError(time.Since(r.began))
	}
}

// reserveIncrement is like reserve, for a read that will reserve more later. Unless the read is
// small, it first acquires the turn.
func (r *Read) reserveIncrement(ctx context.Context, x *Claim) error {
	b := r.budget
	b.mu.Lock()
	small := r.isSmall(x.Bytes+x.Optional, b.capacity())
	b.mu.Unlock()
	if !small {
		if err := r.acquireTurn(ctx); err != nil {
			return err
		}
	}
	return r.Acquire(ctx, x)
}

// Resize grows or shrinks the read's reservation to bytes.
func (r *Read) Resize(ctx context.Context, bytes int64) error {
	b := r.budget
	b.mu.Lock()
	more := bytes - r.reserved
	if more <= 0 {
		b.release(r, -more)
	}
	b.mu.Unlock()
	if more <= 0 {
		return nil
	}
	return r.reserve(ctx, more)
}

// release returns bytes of r's reservation to the budget. b.mu must be held.
func (b *Budget) release(r *Read, bytes int64) {
	r.reserved -= bytes
	b.reserved.Add(-bytes)
	b.addGarbage(bytes)
	b.grant()
}

// Reserved returns the size of the read's reservation.
func (r *Read) Reserved() int64 {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	return r.reserved
}

// Memory returns the current and the largest size of the reservation, and whether r waits for more.
func (r *Read) Memory() (reserved, peak int64, waiting bool) {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	return r.reserved, r.peak, r.waiting
}

// compareWaiters defines the order in which waiters are served: rule queries first, then the reads
// that began earliest.
func compareWaiters(x, y *waiter) int {
	if x.rule != y.rule {
		if x.rule {
			return -1
		}
		return 1
	}
	return cmp.Compare(x.seq, y.seq)
}

// isSmall reports whether r may bypass the queue when it reserves bytes more. Rule queries always
// may. The budget's mutex must be held.
func (r *Read) isSmall(bytes, capacity int64) bool {
	return r.rule || r.reserved+bytes <= capacity/smallDivisor
}

// tryReserve reserves x for r if that much is available, and reports whether it did. behind
// indicates that another read is ahead of r in the queue. In that case only a small read succeeds,
// because otherwise a large read at the head of the queue could starve. b.mu must be held.
func (b *Budget) tryReserve(r *Read, x *Claim, behind bool) bool {
	limit := b.capacity()
	bytes := x.Bytes + x.Optional
	if most := r.limit(limit); x.Optional > 0 && bytes > most-b.reserved.Load() {
		bytes = max(x.Bytes, min(bytes, most-b.unavailableTo(r)))
	}
	if !r.isSmall(bytes, limit) {
		if behind {
			return false
		}
		limit = r.limit(limit)
	}
	if bytes > limit-b.reserved.Load() {
		return false
	}
	b.reserved.Add(bytes)
	r.reserved += bytes
	r.peak = max(r.peak, r.reserved)
	*x = Claim{Bytes: bytes}
	return true
}

// unavailableTo returns the reserved bytes that r does not wait for if its claim is optional. b.mu
// must be held.
func (b *Budget) unavailableTo(r *Read) (bytes int64) {
	for other := range b.reads {
		if r.rule || other == r || other.waiting || other.hasSlowClient() {
			bytes += other.reserved
		}
	}
	return bytes
}

// grant wakes the waiters whose requests now fit into the budget. b.mu must be held.
func (b *Budget) grant() {
	behind := false
	for _, c := range slices.Clone(b.queue) {
		if b.tryReserve(c.Read, c.Claim, behind) {
			b.dequeue(c)
		} else {
			behind = true
		}
	}
}

// dequeue removes c from the queue and wakes its read. b.mu must be held.
func (b *Budget) dequeue(c *waiter) {
	b.queue = slices.DeleteFunc(b.queue, func(x *waiter) bool { return x == c })
	c.waiting = false
	if !c.starvedSince.IsZero() {
		b.wanted.Store(0)
	}
	close(c.done)
}

// acquireTurn blocks until r has the turn, which is the exclusive right to reserve memory
// incrementally. Without it, two reads could deadlock, each waiting for memory that the other has
// already reserved. Rule queries are few and never wait for the turn.
func (r *Read) acquireTurn(ctx context.Context) error {
	b := r.budget
	b.mu.Lock()
	if b.turn == nil && !r.rule {
		b.turn = r
	}
	if b.turn == r || r.rule {
		defer b.mu.Unlock()
		return r.err
	}
	c := &waiter{Read: r, done: make(chan struct{})}
	b.turnQueue = append(b.turnQueue, c)
	r.waiting = true
	b.metrics.waited.Inc()
	b.mu.Unlock()
	err := r.wait(ctx, c.done)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.turn != r {
		b.turnQueue = slices.DeleteFunc(b.turnQueue, func(x *waiter) bool { return x == c })
		r.waiting = false
	}
	return cmp.Or(r.err, err)
}

// ReleaseTurn gives up the turn, if r has it.
func (r *Read) ReleaseTurn() {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	r.budget.passTurn(r)
}

// passTurn hands the turn to the next waiter, if r has it. b.mu must be held.
func (b *Budget) passTurn(r *Read) {
	if b.turn != r {
		return
	}
	b.turn = nil
	if len(b.turnQueue) > 0 {
		c := b.turnQueue[0]
		b.turnQueue = b.turnQueue[1:]
		b.turn, c.waiting = c.Read, false
		close(c.done)
	}
}

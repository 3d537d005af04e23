// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import "time"

const (
	// watchInterval is how often the heap and the allowance are checked while reads are running.
	watchInterval = 50 * time.Millisecond
	// maxStarvation limits the wait for memory that is held by anything other than reads, because
	// the waiter blocks the queue and that memory may never be freed.
	maxStarvation = 10 * time.Second
	// maxRuleWait is how long a rule query waits for memory that user queries hold.
	maxRuleWait = time.Second
	// minCulpritAge is the time that a small read needs to fill the heap.
	minCulpritAge = 2 * watchInterval
)

// watch admits waiting reads when the allowance has grown, and aborts reads that cannot be
// admitted or must yield. It runs until Close is called.
func (b *Budget) watch() {
	var due <-chan time.Time // Nil while there are no reads, so that an idle node stays asleep.
	yielded := time.Now()
	for {
		began := b.began
		if due != nil {
			began = nil
		}
		select {
		case <-b.stop:
			return
		case <-began:
			due = time.After(watchInterval)
		case <-due:
			if due = nil; b.hasReads() {
				b.check()
				due = time.After(watchInterval)
			}
			if time.Since(yielded) >= yieldInterval {
				b.yield()
				yielded = time.Now()
			}
		}
	}
}

func (b *Budget) hasReads() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.reads) > 0
}

// check runs one iteration of watch.
func (b *Budget) check() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.reads) == 0 {
		return
	}
	b.grant()
	b.abortLargest()
	b.wanted.Store(0)
	if len(b.queue) == 0 {
		return
	}
	switch first := b.queue[0]; {
	case first.err != nil, first.abortIfTooLarge(first.Bytes):
	case first.reserved+first.Bytes > first.limit(b.capacity()):
		b.awaitOtherConsumers(first)
	case first.rule && time.Since(first.began) >= maxRuleWait && b.preempt():
	case b.preemptSlowClient(first):
	case !b.canProgress():
		b.breakDeadlock(first.Read)
	}
}

// awaitOtherConsumers handles a waiter that would not fit even if it were the only read. Reporting
// its demand lowers the allowance of the other consumers, which makes the storage flush. b.mu must
// be held.
func (b *Budget) awaitOtherConsumers(c *waiter) {
	if c.starvedSince.IsZero() {
		c.starvedSince = time.Now()
	}
	if time.Since(c.starvedSince) >= maxStarvation {
		c.abort(b.busyError(time.Since(c.began)))
		return
	}
	b.wanted.Store(c.Bytes)
}

// preempt aborts the largest user query for the sake of a rule, and reports whether there is one
// that is not small. b.mu must be held.
func (b *Budget) preempt() bool {
	var largest *Read
	capacity := b.capacity()
	for r := range b.reads {
		if r.err == nil && !r.isSmall(0, capacity) && r.isLargerThan(largest) {
			largest = r
		}
	}
	if largest != nil {
		largest.abort(&Error{reasonBusy, "query was aborted because a rule needs its memory: retry later, or give the nodes more memory"})
	}
	return largest != nil
}

// isLargerThan reports whether r should be aborted before other, which may be nil.
func (r *Read) isLargerThan(other *Read) bool {
	return other == nil || r.reserved > other.reserved || r.reserved == other.reserved && r.seq > other.seq
}

// canProgress reports whether some read has reserved memory and is not waiting, and so will
// eventually release that memory. b.mu must be held.
func (b *Budget) canProgress() bool {
	for r := range b.reads {
		if r.reserved > 0 && !r.waiting {
			return true
		}
	}
	return false
}

// breakDeadlock aborts the newest read that holds memory for which first is waiting. It is called
// when all reads with a reservation are blocked. b.mu must be held.
func (b *Budget) breakDeadlock(first *Read) {
	var newest *Read
	for r := range b.reads {
		if r != first && r.reserved > 0 && (newest == nil || r.seq > newest.seq) {
			newest = r
		}
	}
	if newest != nil && newest.err == nil {
		newest.abort(b.busyError(time.Since(newest.began)))
	}
}

// CheckHeap is for a read that may allocate more than it has reserved. If the heap is nearly full,
// it blocks for a garbage collection, and aborts the largest read unless that has helped. watch alone
// could be too late, because the read keeps allocating during a collection.
func (b *Budget) CheckHeap() {
	if b.opts.Memory.Overfull() {
		b.opts.Memory.Collect()
		b.check()
	}
}

// abortLargest aborts the largest read if the live heap is close to the memory limit, which means
// that some reservation is too low. It aborts at most one read per garbage collection, because only
// the next collection shows the effect. b.mu must be held.
func (b *Budget) abortLargest() {
	critical, collections := b.opts.Memory.Critical()
	if !critical || b.abortedAtGC == collections {
		return
	}
	capacity := b.capacity()
	var largest *Read
	for r := range b.reads {
		if r.err != nil || r.reserved <= capacity/smallDivisor && time.Since(r.began) < minCulpritAge {
			continue
		}
		if r.isLargerThan(largest) {
			largest = r
		}
	}
	if largest == nil {
		return
	}
	b.abortedAtGC = collections
	// Narrowing the query would not help if it is small or if other work holds most of the memory.
	others := b.reserved.Load() - largest.reserved
	if largest.reserved <= capacity/smallDivisor || capacity-others < b.maxCapacity()/2 {
		largest.abort(overloadError())
	} else {
		largest.abort(outOfMemoryError())
	}
}

// abort cancels the read. Its reservation is released when its owner calls End. The budget's mutex
// must be held.
func (r *Read) abort(cause *Error) {
	r.err = cause
	b := r.budget
	b.metrics.aborted.WithLabelValues(cause.reason).Inc()
	b.opts.Logger.Warn("Aborted query", "kind", r.kind, "text", truncate(r.text), "held", r.reserved, "reason", cause)
	r.cancel(cause)
}

// maxLoggedText is the length in bytes to which queries are truncated in the log.
const maxLoggedText = 1000

func truncate(s string) string {
	if len(s) <= maxLoggedText {
		return s
	}
	return s[:maxLoggedText] + "..."
}

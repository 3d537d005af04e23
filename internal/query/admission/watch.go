// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import "time"

// watchInterval is how often the heap is checked while reads are running.
const watchInterval = 50 * time.Millisecond

// watch admits waiting reads when the garbage collector has freed memory, and aborts reads that can
// never be admitted. It runs until Close is called.
func (b *Budget) watch() {
	t := time.NewTicker(watchInterval)
	defer t.Stop()
	for {
		select {
		case <-b.stop:
			return
		case <-t.C:
		}
		if b.check() {
			b.opts.Collect()
		}
	}
}

// check runs one iteration of watch. It reports whether a garbage collection is needed to decide if
// the waiting reads can be admitted.
func (b *Budget) check() (collect bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.reads) == 0 {
		return false
	}
	b.refreshHeap()
	b.grant()
	b.abortLargest()
	if len(b.queue) == 0 || b.canProgress() {
		b.blockedAtGC = 0
		return false
	}
	if b.blockedAtGC == 0 {
		b.blockedAtGC = b.heap.collections
	}
	if b.heap.collections < b.blockedAtGC+poolDrainCycles {
		return true
	}
	b.blockedAtGC = 0
	b.breakDeadlock()
	return false
}

// poolDrainCycles is the number of garbage collections after which the PromQL engine's pools have
// released the buffers of finished queries.
const poolDrainCycles = 2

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

// breakDeadlock aborts a read when all reads with a reservation are blocked. If other reads hold
// the memory that the first waiter needs, it aborts the newest of them. Otherwise it aborts the
// first waiter. b.mu must be held.
func (b *Budget) breakDeadlock() {
	first := b.queue[0]
	others := b.reserved - first.reserved
	if others <= b.capacity()/headroomDivisor { // The others hold too little to matter.
		first.abort(tooLargeError(first.reserved+first.bytes, b.maxPerRead()-others))
		return
	}
	var newest *Read
	for r := range b.reads {
		if r != first.Read && r.reserved > 0 && (newest == nil || r.seq > newest.seq) {
			newest = r
		}
	}
	newest.abort(b.busyError(time.Since(newest.began)))
}

// abortLargest aborts the largest read if the live heap is close to the memory limit, which means
// that the reservations are too low. It aborts at most one read per garbage collection, because
// only the next collection shows the effect. b.mu must be held.
func (b *Budget) abortLargest() {
	if float64(b.heap.live) < float64(b.opts.Limit())*abortFraction || b.abortedAtGC == b.heap.collections {
		return
	}
	var largest *Read
	for r := range b.reads {
		if r.err == nil && (largest == nil || r.reserved > largest.reserved || r.reserved == largest.reserved && r.seq > largest.seq) {
			largest = r
		}
	}
	if largest != nil {
		largest.abort(b.outOfMemoryError())
		b.abortedAtGC = b.heap.collections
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

// heapEstimate estimates base, the size of the live heap excluding reads.
type heapEstimate struct {
	live        int64
	collections uint64
	idle        int64 // lowest live heap since the last collection without reservations
	base        int64
}

// observe updates the estimate from a garbage collection during which reads had reserved the given
// bytes. The reads may not have allocated that memory yet, so live-reserved can be too low. The
// estimate is therefore at least the idle heap size, and at most live.
func (m *heapEstimate) observe(live int64, collections uint64, reserved int64) {
	if collections == m.collections {
		return
	}
	m.live, m.collections = live, collections
	if reserved == 0 {
		m.idle = live
	}
	m.idle = min(m.idle, live)
	m.base = max(m.idle, live-reserved)
}

// significantBytes is the smallest change in reservations that justifies calling refreshHeap, which
// takes about as long as a small query.
const significantBytes = 1 << 20

// refreshHeap updates the heap estimate from the last garbage collection. It must be called before
// b.reserved changes by significantBytes or more. b.mu must be held.
func (b *Budget) refreshHeap() {
	live, collections := b.opts.Live()
	b.heap.observe(live, collections, b.reserved)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/deucaliondb/deucalion/internal/memory"
)

const (
	// smallScrapeBytes is the memory up to which a scrape counts as small. Most need less.
	smallScrapeBytes = 1 << 20
	// A scrape waits this long for others to finish before it aborts a larger one.
	smallScrapePatience = 50 * time.Millisecond
	largeScrapePatience = time.Second
	// budgetPollInterval is how often a waiting scrape checks whether other consumers have freed
	// memory.
	budgetPollInterval = 50 * time.Millisecond
	// parseTimeouts is how many scrape timeouts a response that has been read may wait for the memory
	// of its samples. As in Prometheus, a busy server then skips scrapes instead of failing them.
	parseTimeouts = 3
)

// errLowMemory is wrapped by the error of every scrape that fails for lack of memory.
var errLowMemory = errors.New("not enough memory for this scrape")

func lowMemoryError(format string, args ...any) error {
	return fmt.Errorf("%w: %s; make the target expose fewer series, or give the nodes more memory",
		errLowMemory, fmt.Sprintf(format, args...))
}

// scrapeBudget divides the allowance of memory.Scrapes among the running scrapes. A scrape that does
// not fit waits. If that does not help, it borrows the idle shares of other consumers, and as a last
// resort it aborts the largest scrape. Either resolves a deadlock among scrapes that each hold a part
// of what they need. Safe for concurrent use.
type scrapeBudget struct {
	policy *memory.Policy
	// The atomics are changed only while mu is held.
	used   atomic.Int64
	demand atomic.Int64 // The largest allowance that a waiting scrape needs other consumers to free.

	mu       sync.Mutex // Protects the fields below, and those of all reservations.
	holders  map[*reservation]struct{}
	growing  int           // The number of holders that wait for more.
	released chan struct{} // Closed when memory is released. Nil if no scrape has waited since.
	critical uint64        // The garbage collection after which a scrape was last aborted.
	// borrower is the scrape that exceeds the allowance, or nil. There is only one, so that it can
	// finish. The bytes that it has borrowed do not count against other scrapes.
	borrower *reservation
	borrowed int64
}

func newScrapeBudget(policy *memory.Policy) *scrapeBudget {
	b := &scrapeBudget{policy: policy, holders: map[*reservation]struct{}{}}
	policy.Track(memory.Scrapes, func() int64 { return max(b.used.Load(), b.demand.Load()) })
	return b
}

// reservation is the memory of one scrape. Its methods must be called on the scrape's goroutine.
type reservation struct {
	budget   *scrapeBudget
	deadline time.Time     // When waiting for memory ends.
	waited   time.Duration // The total time spent waiting.

	held   int64
	wanted int64              // The size that the scrape is waiting for, or 0.
	cancel context.CancelFunc // Interrupts the read of the response. Nil at other times.
	err    error              // Set if the scrape has been aborted.
}

// takeOver returns a reservation for memory that a finishing scrape is about to release. It does not
// wait, because the memory is already in use.
func (b *scrapeBudget) takeOver(size int64) *reservation {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := &reservation{budget: b}
	b.resize(r, size)
	return r
}

func (r *reservation) size() int64 { return max(r.held, r.wanted) }

// growTo ensures that the reservation holds at least size bytes.
func (r *reservation) growTo(size int64) error { return r.growToward(size, size) }

// growToward is like growTo(least), but also reserves as much of predicted as a single scrape can
// get at the moment. A prediction that is too high must not fail the scrape.
func (r *reservation) growToward(least, predicted int64) error {
	if least <= r.held {
		return nil
	}
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	patience := smallScrapePatience
	if predicted > smallScrapeBytes {
		patience = largeScrapePatience
		b.checkCritical()
	}
	for start := time.Now(); r.err == nil; {
		allowance := b.policy.Allowance(memory.Scrapes)
		size := max(least, min(predicted, allowance-headroom(allowance, allowance)))
		if b.fits(r, size, allowance) {
			b.resize(r, size)
			return nil
		}
		if most := b.maxScrapeBytes(); least > most {
			return lowMemoryError("it needs at least %s, and this node has %s for one scrape", humanize.IBytes(uint64(least)), humanize.IBytes(uint64(most)))
		}
		waited := time.Since(start)
		if (b.borrower == r || waited >= patience) && b.borrow(r, size) {
			return nil
		}
		// A response must be read within the scrape timeout, whereas its samples can wait.
		late := waited >= time.Until(r.deadline)
		if late && b.hasRoom(r, least, allowance) {
			b.resize(r, least)
			return nil
		}
		if !time.Now().Before(r.deadline) {
			return lowMemoryError("it needs %s, which did not become free in time", humanize.IBytes(uint64(size)))
		}
		// Scrapes that are committing free their memory without an abort, so a large scrape waits for
		// them as long as that leaves it half of its time.
		if waited >= patience && (predicted <= smallScrapeBytes || late || b.finishingBytes(r) < size) {
			b.abortLargerThan(r, size)
		}
		b.wait(r, size, allowance)
	}
	return r.err
}

// maxScrapeBytes returns the size that a single scrape can reach when no other work is running.
func (b *scrapeBudget) maxScrapeBytes() int64 {
	allowance := b.policy.MaxAllowance(memory.Scrapes)
	return allowance - headroom(allowance, allowance)
}

// headroom returns the part of the allowance that a scrape of the given size must leave free, so
// that smaller scrapes do not have to wait.
func headroom(size, allowance int64) int64 { return 4 * min(size, allowance/32) }

func (b *scrapeBudget) fits(r *reservation, size, allowance int64) bool {
	if r.held == 0 && size > smallScrapeBytes && b.growing > 0 {
		return false // The scrapes that have started must finish first.
	}
	return b.hasRoom(r, size, allowance)
}

func (b *scrapeBudget) hasRoom(r *reservation, size, allowance int64) bool {
	total := b.used.Load() - r.held + size
	if b.borrowed > 0 && size > smallScrapeBytes && total > b.policy.BurstAllowance(memory.Scrapes) {
		return false
	}
	return total-b.borrowed <= allowance-headroom(size, allowance)
}

// borrow grows a large scrape to size beyond the allowance, and reports whether that was possible.
func (b *scrapeBudget) borrow(r *reservation, size int64) bool {
	if size <= smallScrapeBytes || b.borrower != r && (b.borrower != nil || r.held == 0 && b.growing > 0) {
		return false
	}
	if b.used.Load()-r.held+size > b.policy.BurstAllowance(memory.Scrapes) {
		return false
	}
	// Only the part that does not fit is borrowed.
	allowance := b.policy.Allowance(memory.Scrapes)
	excess := b.used.Load() - b.borrowed - r.held + size - allowance + headroom(size, allowance)
	b.borrower, b.borrowed = r, b.borrowed+max(1, min(excess, size-r.held))
	b.resize(r, size)
	return true
}

// wait unlocks b.mu until r may fit or has been aborted.
func (b *scrapeBudget) wait(r *reservation, size, allowance int64) {
	if size > allowance-headroom(size, allowance) {
		// Samples may use all free memory. Reporting the demand makes the storage flush them. It leaves
		// out the memory of running queries, because claiming that too would hold up rules.
		most := b.policy.MaxAllowance(memory.Scrapes)
		demand := min(size+headroom(size, most), most-b.policy.Used(memory.Queries))
		if demand > b.demand.Load() {
			b.demand.Store(demand)
			defer b.demand.CompareAndSwap(demand, 0) // Other waiters renew theirs when they poll.
		}
	}
	if b.released == nil {
		b.released = make(chan struct{})
	}
	released, start := b.released, time.Now()
	if r.wanted = size; r.held > 0 {
		b.growing++
		defer func() { b.growing-- }()
	}
	b.mu.Unlock()
	select {
	case <-released:
	case <-time.After(min(budgetPollInterval, time.Until(r.deadline))):
	}
	b.mu.Lock()
	r.wanted = 0
	r.waited += time.Since(start)
}

// largest returns the largest scrape that is reading or waiting, or nil. The others are about to
// release their memory anyway. While an aborted scrape still holds memory, it returns nil.
func (b *scrapeBudget) largest(except *reservation) (largest *reservation) {
	for r := range b.holders {
		if r.err != nil {
			return nil
		}
		if r != except && (r.cancel != nil || r.wanted > 0) && (largest == nil || r.size() > largest.size()) {
			largest = r
		}
	}
	return largest
}

// finishingBytes returns the memory of the scrapes that are neither reading nor waiting.
func (b *scrapeBudget) finishingBytes(except *reservation) (bytes int64) {
	for r := range b.holders {
		if r != except && r.cancel == nil && r.wanted == 0 {
			bytes += r.held
		}
	}
	return bytes
}

// abortLargerThan aborts the largest scrape in favor of r, which needs size bytes. A scrape that is
// making progress must be much larger, because otherwise targets of one job would abort each other.
func (b *scrapeBudget) abortLargerThan(r *reservation, size int64) {
	if victim := b.largest(r); victim != nil && (victim.size() > 2*size || victim.wanted >= size && r.held > 0) {
		b.abort(victim)
	}
}

// checkCritical aborts the largest scrape if the heap is almost full and that would help.
func (b *scrapeBudget) checkCritical() {
	if critical, collections := b.policy.Critical(); critical && collections != b.critical {
		if victim := b.largest(nil); victim != nil && victim.held > b.policy.Limit()/32 {
			b.critical = collections
			b.abort(victim)
		}
	}
}

func (b *scrapeBudget) abort(r *reservation) {
	r.err = lowMemoryError("it was aborted at %s as the largest scrape on a node that is low on memory", humanize.IBytes(uint64(r.size())))
	if r.cancel != nil {
		r.cancel()
	}
	b.notify()
}

func (b *scrapeBudget) notify() {
	if b.released != nil {
		close(b.released)
		b.released = nil
	}
}

func (b *scrapeBudget) resize(r *reservation, size int64) {
	switch {
	case r.held == 0:
		b.holders[r] = struct{}{}
	case size == 0:
		delete(b.holders, r)
	}
	if size < r.held {
		b.notify()
		if b.borrower == r {
			if b.borrowed = max(b.borrowed-(r.held-size), 0); b.borrowed == 0 {
				b.borrower = nil
			}
		}
	}
	b.used.Add(size - r.held)
	r.held = size
}

// shrinkTo releases all but size bytes. After shrinkTo(0), the reservation cannot be used again.
func (r *reservation) shrinkTo(size int64) {
	if size < r.held {
		r.budget.mu.Lock()
		defer r.budget.mu.Unlock()
		r.budget.resize(r, size)
	}
}

// setReading sets the function that interrupts the read of the response, or nil after the read. It
// returns an error if the scrape has been aborted.
func (r *reservation) setReading(cancel context.CancelFunc) error {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	r.cancel = cancel
	return r.err
}

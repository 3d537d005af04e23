// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// largeResponseBytes is the size above which a response counts as large. Most are smaller.
	largeResponseBytes = 1 << 20
	// maxLargeScrapes is the number of potentially large responses that are read and parsed
	// concurrently. It is a soft limit; see permitTimeout.
	maxLargeScrapes = 3
	// abortThreshold is the fraction of the memory limit above which responses are aborted.
	abortThreshold = 0.7
	// permitTimeout is how long a scrape waits for a permit before it continues without one.
	permitTimeout = time.Second
	// memoryCheckInterval is how often memory use is checked. It is short because a response can
	// arrive at several hundred MB per second.
	memoryCheckInterval = 20 * time.Millisecond
)

var errLowMemory = errors.New("scrape aborted: this node is low on memory, and the response was among the largest being read")

// memoryLimiter limits the concurrency of scrapes that may have large responses, and aborts some of
// them when memory is low. It ignores targets whose previous scrape succeeded with a small
// response.
type memoryLimiter struct {
	logger  *slog.Logger
	aborted prometheus.Counter
	permits chan struct{} // A semaphore. Sending acquires a permit.

	mu      sync.Mutex // Protects the fields below.
	reading map[*attempt]context.CancelCauseFunc
	large   map[*scrape.Target]bool // Targets whose last response was large.
}

// register is called before a target is requested. It returns the context for the request, which
// the limiter may cancel.
func (p *memoryLimiter) register(ctx context.Context, a *attempt) context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !a.lastScrape.IsZero() && a.lastErr == nil && !p.large[a.target] {
		return ctx
	}
	a.mayBeLarge = true
	ctx, cancel := context.WithCancelCause(ctx)
	p.reading[a] = cancel
	return ctx
}

// acquire waits for a permit before a potentially large response is read. The wait is short,
// because the scrapes that hold the permits may be slow rather than large.
func (p *memoryLimiter) acquire(a *attempt) {
	if !a.mayBeLarge {
		return
	}
	select {
	case p.permits <- struct{}{}:
		a.hasPermit = true
	case <-time.After(permitTimeout):
	}
}

// finishReading records that a response has been read, so it can no longer be aborted.
func (p *memoryLimiter) finishReading(a *attempt) {
	if a.mayBeLarge {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.reading, a) // The context is released together with its parent.
	}
}

// recordSize records the size of a parsed response. A small response releases its permit early.
func (p *memoryLimiter) recordSize(a *attempt, bytes int64) {
	if bytes <= largeResponseBytes {
		p.release(a)
	}
	if a.mayBeLarge || bytes > largeResponseBytes {
		p.mu.Lock()
		defer p.mu.Unlock()
		if delete(p.large, a.target); bytes > largeResponseBytes {
			p.large[a.target] = true
		}
	}
}

// release releases the scrape's permit, if it holds one.
func (p *memoryLimiter) release(a *attempt) {
	if a.hasPermit {
		a.hasPermit = false
		<-p.permits
	}
}

// resetSizes forgets which targets had large responses, because some may no longer exist.
func (p *memoryLimiter) resetSizes() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.large)
}

// run monitors memory use until ctx is done.
func (p *memoryLimiter) run(ctx context.Context) {
	var seen uint64
	for cluster.Sleep(ctx, memoryCheckInterval); ctx.Err() == nil; cluster.Sleep(ctx, memoryCheckInterval) {
		p.mu.Lock()
		if len(p.reading) > 0 {
			live, cycle := memory.Live()
			if cycle != seen && float64(live) > abortThreshold*float64(memory.Limit()) {
				// Abort only once per GC cycle, because the effect shows in the next cycle.
				seen = cycle
				p.abortOldest()
			}
		}
		p.mu.Unlock()
	}
}

// abortOldest aborts the half of the responses that have been read for the longest time.
func (p *memoryLimiter) abortOldest() {
	all := slices.SortedFunc(maps.Keys(p.reading), func(a, b *attempt) int { return a.start.Compare(b.start) })
	all = all[:(len(all)+1)/2]
	p.logger.Warn("Low on memory, aborted scrapes with large responses", "targets", len(all))
	for _, a := range all {
		p.reading[a](errLowMemory)
		delete(p.reading, a)
		p.aborted.Inc()
	}
}

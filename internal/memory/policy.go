// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"math"
	"sync"
	"sync/atomic"
)

// Unlimited is the limit, and every allowance, of a process without a memory limit.
const Unlimited = math.MaxInt64

// Policy divides the memory of a node among its consumers. Safe for concurrent use.
//
// A nil *Policy is valid. It tracks nothing, and computes allowances as if the node were idle.
type Policy struct {
	heap *heapMonitor

	trackMu sync.Mutex // Serializes Track.
	sources [numConsumers]atomic.Pointer[[]func() int64]
}

// New returns the policy for the memory limit of this process. The caller must call Close.
func New() *Policy {
	p := NewWithHeap(processHeap{})
	p.heap.observeCollections()
	return p
}

// NewWithHeap returns a policy for a simulated heap. The caller calls Observe after each simulated
// garbage collection.
func NewWithHeap(h Heap) *Policy {
	p := &Policy{}
	p.heap = newHeapMonitor(h, func() int64 { return p.usage().total() + p.Used(ResultCache) })
	return p
}

// Close stops observing garbage collections.
func (p *Policy) Close() error {
	p.heap.closed.Store(true)
	return nil
}

// Track adds a source of the bytes that c holds or has reserved. bytes is called often and from any
// goroutine, possibly while other consumers hold their locks, so it must only read atomic values.
func (p *Policy) Track(c Consumer, bytes func() int64) {
	if p == nil {
		return
	}
	p.trackMu.Lock()
	defer p.trackMu.Unlock()
	sources := []func() int64{bytes}
	if old := p.sources[c].Load(); old != nil {
		sources = append(sources, *old...)
	}
	p.sources[c].Store(&sources)
}

// Used returns the bytes that c holds.
func (p *Policy) Used(c Consumer) (bytes int64) {
	if p == nil {
		return 0
	}
	if sources := p.sources[c].Load(); sources != nil {
		for _, source := range *sources {
			bytes += source()
		}
	}
	return bytes
}

// Limit returns the memory limit in bytes, or Unlimited.
func (p *Policy) Limit() int64 {
	if p == nil {
		return Limit()
	}
	return p.heap.limit.Load()
}

// Allowance returns the total bytes that c may hold now, including those that it already holds. It
// can be less than those. It takes about 100 ns.
func (p *Policy) Allowance(c Consumer) int64 { return p.usage().allowance(c.account(), p.usable()) }

// MaxAllowance returns the allowance of c if all other work had finished and all samples had been
// flushed. Work that needs more should be rejected rather than retried.
func (p *Policy) MaxAllowance(c Consumer) int64 {
	u := p.usage()
	for other := range numConsumers {
		if !other.isRetained() {
			u[other] = 0
		}
	}
	return u.allowance(c.account(), p.usable())
}

// usable returns the bytes that all consumers together may hold.
func (p *Policy) usable() int64 {
	limit, untracked := p.Limit(), int64(baseBytes)
	if limit == Unlimited {
		return Unlimited
	}
	if p != nil {
		untracked = max(untracked, p.heap.untracked.Load())
	}
	// A node with a leak or a very low limit must still be able to make progress.
	return max(fraction(limit, heapShare)-untracked, limit/8)
}

// usage holds the bytes of each account, except for ResultCache.
type usage [numConsumers]int64

func (p *Policy) usage() (u usage) {
	for c := range ResultCache {
		u[c.account()] += p.Used(c)
	}
	return u
}

func (u usage) total() (bytes int64) {
	for _, n := range u {
		bytes += n
	}
	return bytes
}

func (u usage) retained() (bytes int64) {
	for c := range numConsumers {
		if c.isRetained() {
			bytes += u[c]
		}
	}
	return bytes
}

func (u usage) allowance(c Consumer, usable int64) int64 {
	if usable == Unlimited {
		return Unlimited
	}
	if c == ResultCache {
		return max(0, min(fraction(usable, shares[c].max), fraction(usable, cacheThreshold)-u.total()))
	}
	free := fraction(usable, retainedShare) - u.retained() + u[c]
	if !c.isRetained() {
		free = usable
		for other := range numConsumers {
			if other != c {
				free -= max(u[other], fraction(usable, shares[other].guaranteed))
			}
		}
	}
	return min(max(free, fraction(usable, shares[c].guaranteed)), fraction(usable, shares[c].max))
}

func fraction(bytes int64, f float64) int64 { return int64(float64(bytes) * f) }

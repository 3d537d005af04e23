// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// maxFraction is the fraction of the memory limit that requests may use, alone or together.
	maxFraction = 0.6
	// heapFraction is the fraction that requests and the rest of the live heap may use together.
	// minFraction is available to requests regardless of the rest.
	heapFraction, minFraction = 0.7, 0.1
	// A request is large if it reserves more than largeFraction of the maximum. Once half of the
	// limit is in use, only one large request may grow. Otherwise several could fill the limit
	// while partly decoded, and none would finish.
	largeFraction = 1. / 32
	// gcInterval is the minimum time between the garbage collections that are forced when a
	// reservation fails. The runtime would wait until the heap has doubled, and until then the
	// garbage of earlier requests would lock out new ones.
	gcInterval = time.Second
)

// memoryLimiter limits the memory of the requests in flight. The limit shrinks when other data,
// such as a large number of series, uses the node's memory.
type memoryLimiter struct {
	maxBytes int64        // upper bound for limit
	reserved atomic.Int64 // bytes reserved by all requests
	limit    atomic.Int64 // current limit for reserved

	large atomic.Pointer[request] // the large request that may use the second half, or nil

	mu           sync.Mutex // protects the fields below
	collections  uint64     // GC count at the last refresh
	lastReserved int64      // value of reserved at the last refresh
	lastForcedGC time.Time
}

// refresh recomputes the limit if a garbage collection has run since the last call.
func (r *memoryLimiter) refresh() {
	limit := memory.Limit()
	live, collections := memory.Live()
	reserved := r.reserved.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	if collections != r.collections {
		r.collections = collections
		// The collection may have run when requests used less memory than now.
		others := live - min(reserved, r.lastReserved)
		r.limit.Store(min(r.maxBytes, max(int64(float64(limit)*heapFraction)-others, int64(float64(limit)*minFraction))))
	}
	r.lastReserved = reserved
}

// tryReserve reserves n more bytes for req if they are available, and reports whether it did.
func (r *memoryLimiter) tryReserve(req *request, n int64) bool {
	reserved, limit := r.reserved.Add(n), r.limit.Load()
	isLarge := req.reserved+n > int64(float64(r.maxBytes)*largeFraction)
	if reserved > limit || reserved > limit/2 && isLarge && r.large.Load() != req && !r.large.CompareAndSwap(nil, req) {
		r.reserved.Add(-n)
		return false
	}
	req.reserved += n
	return true
}

// release releases n of the bytes that req has reserved.
func (r *memoryLimiter) release(req *request, n int64) {
	req.reserved -= n
	r.reserved.Add(-n)
	if req.reserved == 0 {
		r.large.CompareAndSwap(req, nil)
	}
}

// tryCollect forces a garbage collection and refreshes the limit, at most once per gcInterval. It
// reports whether it did.
func (r *memoryLimiter) tryCollect() bool {
	r.mu.Lock()
	stale := time.Since(r.lastForcedGC) > gcInterval
	if stale {
		r.lastForcedGC = time.Now()
	}
	r.mu.Unlock()
	if stale {
		runtime.GC()
		r.refresh()
	}
	return stale
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"sync/atomic"

	"github.com/deucaliondb/deucalion/internal/memory"
)

const (
	// A request is large if it reserves more than 1/largeDivisor of the limit. Once half of the limit
	// is in use, only one large request may grow. Otherwise several could fill the limit while partly
	// decoded, and none would finish. That request may also use the burst allowance, because the
	// sender drops the samples of a request that is too large.
	largeDivisor = 16
	// refreshBytes is the growth of a request after which the limit is read from the policy again.
	refreshBytes = 256 << 10
	// Samples are flushed for a request only if they hold more than 1/flushDivisor of the memory that
	// it could get. Otherwise each retry of a request that never fits would write a tiny block.
	flushDivisor = 32
)

// memoryLimiter keeps the requests in flight within the allowance of memory.Requests.
type memoryLimiter struct {
	policy   *memory.Policy
	maxBytes int64        // upper bound for limit
	reserved atomic.Int64 // bytes reserved by all requests
	limit    atomic.Int64 // limit for reserved, as of the last refresh

	large atomic.Pointer[request] // the large request that may use the second half, or nil
}

func newMemoryLimiter(policy *memory.Policy, maxBytes int64) *memoryLimiter {
	r := &memoryLimiter{policy: policy, maxBytes: maxBytes}
	policy.Track(memory.Requests, r.reserved.Load)
	return r
}

// maxPerRequest returns the bytes that a request could reserve on an otherwise idle node, and the
// bytes from which it needs the memory that samples hold.
func (r *memoryLimiter) maxPerRequest() (most, needsFlush int64) {
	most = r.policy.MaxBurstAllowance(memory.Requests)
	samples := r.policy.Used(memory.Samples) + r.policy.Used(memory.OutOfOrder) + r.policy.Used(memory.Histograms)
	if slack := most / flushDivisor; samples > slack {
		return min(r.maxBytes, most), max(most-samples, r.policy.BurstAllowance(memory.Requests)) - slack
	}
	return min(r.maxBytes, most-samples), memory.Unlimited
}

// tryReserve reserves n more bytes for req if they are available, and reports whether it did.
func (r *memoryLimiter) tryReserve(req *request, n int64) bool {
	if req.reserved == 0 || req.reserved/refreshBytes != (req.reserved+n)/refreshBytes {
		r.limit.Store(min(r.maxBytes, r.policy.Allowance(memory.Requests)))
	}
	reserved, limit := r.reserved.Add(n), r.limit.Load()
	isLarge := req.reserved+n > limit/largeDivisor
	fits := reserved <= limit
	if reserved > limit/2 && isLarge {
		fits = (fits || reserved <= min(r.maxBytes, r.policy.BurstAllowance(memory.Requests))) &&
			(r.large.Load() == req || r.large.CompareAndSwap(nil, req))
	}
	if !fits {
		r.reserved.Add(-n)
		return false
	}
	req.reserved += n
	return true
}

// isFilling reports whether the requests in flight hold more than a quarter of the limit.
func (r *memoryLimiter) isFilling() bool { return r.reserved.Load() > r.limit.Load()/4 }

// release releases n of the bytes that req has reserved.
func (r *memoryLimiter) release(req *request, n int64) {
	req.reserved -= n
	r.reserved.Add(-n)
	if req.reserved == 0 {
		r.large.CompareAndSwap(req, nil)
	}
}

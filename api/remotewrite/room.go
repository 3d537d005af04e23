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
	// requestPart is the part of a node's memory that one request may take, or all together.
	requestPart = 0.6
	// fullPart is the part that requests may fill together with what else lives there, and alwaysPart what they have in any case.
	fullPart, alwaysPart = 0.7, 0.1
	// largePart is the part of all room above which a request is large. Of the second half of the room only one of them may take: several
	// would fill it with halves of themselves, and none would come to its end.
	largePart = 1. / 32
	// collectEvery is how often a request that finds no room has the garbage collected. The runtime itself waits until the heap has doubled,
	// and what earlier requests have left would keep others out for as long.
	collectEvery = time.Second
)

// room knows how much memory requests may take now: what other things, such as many series, leave of this node's.
type room struct {
	most int64        // ever
	held atomic.Int64 // by all requests
	now  atomic.Int64 // the limit of held

	large atomic.Pointer[request] // has taken of the second half; nil: none

	mu          sync.Mutex // protects the following
	collections uint64     // when the heap was last looked at
	then        int64      // held then
	collected   time.Time
}

// look takes in the last garbage collection, if there was another one.
func (r *room) look() {
	limit := memory.Limit()
	live, collections := memory.Live()
	held := r.held.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	if collections != r.collections {
		r.collections = collections
		others := live - min(held, r.then) // the collection may have seen less of the requests than there is now
		r.now.Store(min(r.most, max(int64(float64(limit)*fullPart)-others, int64(float64(limit)*alwaysPart))))
	}
	r.then = held
}

// take lets a request have n more bytes, if there is room.
func (r *room) take(req *request, n int64) bool {
	held, now := r.held.Add(n), r.now.Load()
	isLarge := req.held+n > int64(float64(r.most)*largePart)
	if held > now || held > now/2 && isLarge && r.large.Load() != req && !r.large.CompareAndSwap(nil, req) {
		r.held.Add(-n)
		return false
	}
	req.held += n
	return true
}

// give takes n bytes back.
func (r *room) give(req *request, n int64) {
	req.held -= n
	r.held.Add(-n)
	if req.held == 0 {
		r.large.CompareAndSwap(req, nil)
	}
}

// collect removes what was garbage a while ago and may stand in the way. It tells whether that was tried.
func (r *room) collect() bool {
	r.mu.Lock()
	stale := time.Since(r.collected) > collectEvery
	if stale {
		r.collected = time.Now()
	}
	r.mu.Unlock()
	if stale {
		runtime.GC()
		r.look()
	}
	return stale
}

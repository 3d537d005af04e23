// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"sync"

	"github.com/deucaliondb/deucalion/fsm"
)

// generationSize is the number of records in a generation, which then takes about 2 MB.
const generationSize = 25_000

// sumID identifies a stored sample by the hash of its series and its timestamp.
type sumID struct {
	series uint64
	t      int64
}

// sumOrigin describes the newest delta in a stored sum.
type sumOrigin struct {
	end     int64 // in nanoseconds
	replica uint64
}

// deltaRecord says that a sum includes a request's deltas of one series and nanosecond.
type deltaRecord struct {
	sum         sumID
	origin      sumOrigin
	fingerprint uint64
}

// recentDeltas remembers the deltas that this node has committed last, because stored samples are
// too coarse to tell a retry from another delta of the same millisecond. Stored samples do not
// change, so a record stays true under other leaders. A missing record can cause a rejection, but
// never counts a delta twice. The zero value is ready to use.
type recentDeltas struct {
	mu                sync.RWMutex
	current, previous deltaGeneration
}

type deltaGeneration struct {
	origins map[sumID]sumOrigin
	counted map[uint64]bool // by fingerprint
}

// remember adds the records of a committed request, except for the series with rejected samples.
// A request is remembered and forgotten as a whole, so that all series of a classic histogram get
// the same verdict.
func (r *recentDeltas) remember(records []deltaRecord, outcome fsm.Outcome) {
	if len(records) > generationSize {
		return
	}
	refused := map[uint64]bool{}
	for _, s := range outcome.RefusedSamples {
		refused[s.Labels.Hash()] = true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	size := max(len(r.current.origins), len(r.current.counted))
	if r.current.origins == nil || size+len(records) > generationSize {
		r.previous = r.current
		r.current = deltaGeneration{origins: map[sumID]sumOrigin{}, counted: map[uint64]bool{}}
	}
	for _, record := range records {
		if !refused[record.sum.series] {
			r.current.origins[record.sum] = record.origin
			r.current.counted[record.fingerprint] = true
		}
	}
}

// recentView reads recentDeltas for one request, and forgets nothing meanwhile.
type recentView struct {
	mu                *sync.RWMutex
	current, previous deltaGeneration
}

func (r *recentDeltas) view() recentView {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return recentView{&r.mu, r.current, r.previous}
}

func (v recentView) origin(sum sumID) (origin sumOrigin, known bool) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	origin, known = v.current.origins[sum]
	if !known {
		origin, known = v.previous.origins[sum]
	}
	return origin, known
}

func (v recentView) isCounted(fingerprint uint64) bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.current.counted[fingerprint] || v.previous.counted[fingerprint]
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math/bits"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// labelIndex finds series by their exact labels. It is built on demand, because only out-of-order
// samples and retries need it.
type labelIndex struct {
	mu    sync.Mutex // Acquired before Table.mu. Protects the fields below.
	slots []uint32   // Series refs, in a hash table with linear probing that is at most half full.
	added int        // Number of series in slots.
}

// Find returns the ref of the series with exactly these labels, or 0 if there is none. Safe for
// concurrent use.
func (t *Table) Find(ls labels.Labels) storage.SeriesRef {
	h := &t.byLabels
	h.mu.Lock()
	defer h.mu.Unlock()
	t.mu.RLock()
	defer t.mu.RUnlock()
	n := t.numSeries()
	if len(h.slots) <= 2*n {
		size := 1 << bits.Len(uint(2*n))
		t.size.index.Add(4 * int64(size-len(h.slots)))
		h.slots, h.added = make([]uint32, size), 0
	}
	for h.added < n {
		h.added++
		*h.slot(t, t.at(storage.SeriesRef(h.added)).labels) = uint32(h.added)
	}
	return storage.SeriesRef(*h.slot(t, ls))
}

// slot returns the slot that holds the series ls, or the empty slot where it belongs.
func (h *labelIndex) slot(t *Table, ls labels.Labels) *uint32 {
	for i := ls.Hash(); ; i++ {
		s := &h.slots[i&uint64(len(h.slots)-1)]
		if *s == 0 || labels.Equal(t.at(storage.SeriesRef(*s)).labels, ls) {
			return s
		}
	}
}

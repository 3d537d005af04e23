// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskbudget

import "github.com/deucaliondb/deucalion/internal/durable"

// Reservation is disk space that one operation may fill. Its methods do nothing if it is nil.
type Reservation struct {
	budget *Budget
	bytes  int64
	// dirs holds the size that each output directory had when it was tracked. Guarded by budget.mu.
	dirs map[string]int64
}

// Track names a directory that receives the output and nothing else. It need not exist yet. From
// now on, its growth is deducted from the reservation, because the free space already reflects it.
// Hard links count as growth, so create them first.
func (r *Reservation) Track(dir string) {
	if r == nil || r.budget == nil {
		return
	}
	size := durable.Size(dir)
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	if r.dirs == nil {
		r.dirs = map[string]int64{}
	}
	r.dirs[dir] = size
}

// Release ends the reservation, once the output is complete or deleted. It may be called repeatedly.
func (r *Reservation) Release() {
	if r == nil || r.budget == nil {
		return
	}
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.granted[r]; ok {
		delete(b.granted, r)
		b.reserved.Add(-r.bytes)
	}
}

func (r *Reservation) unwrittenLocked() int64 {
	left := r.bytes
	for dir, before := range r.dirs {
		left -= max(0, durable.Size(dir)-before)
	}
	return max(0, left)
}

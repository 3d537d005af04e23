// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

// poolDrainCycles is the number of garbage collections after which the PromQL engine's pools have
// released the buffers of finished queries.
const poolDrainCycles = 2

// garbage is the memory that large reads have released, but that may still be in the heap or in the
// engine's pools. The runtime does not delay an allocation until garbage has been collected, so a
// read that allocates large slices on top of it can exceed the memory limit.
type garbage struct {
	bytes     int64
	freedAtGC uint64 // GC count at which all of it has been freed
}

// addGarbage records that a read has released bytes. b.mu must be held.
func (b *Budget) addGarbage(bytes int64) {
	if bytes <= b.capacity()/largeDivisor {
		return
	}
	_, collections := b.opts.Memory.Critical()
	if collections >= b.garbage.freedAtGC {
		b.garbage.bytes = 0
	}
	// A collection that is already running does not count.
	b.garbage = garbage{b.garbage.bytes + bytes, collections + poolDrainCycles + 1}
}

// freeGarbage collects the garbage of earlier reads if r is large, and if its reservation does not
// fit beside that garbage.
func (r *Read) freeGarbage() {
	b := r.budget
	b.mu.Lock()
	g := b.garbage
	inTheWay := false
	if g.bytes > 0 {
		capacity := b.capacity()
		inTheWay = r.reserved > capacity/largeDivisor && b.reserved.Load()+g.bytes > capacity
	}
	if inTheWay {
		b.garbage = garbage{}
	}
	b.mu.Unlock()
	if !inTheWay {
		return
	}
	for range poolDrainCycles {
		if _, collections := b.opts.Memory.Critical(); collections < g.freedAtGC {
			b.opts.Memory.Collect()
		}
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"slices"
	"unsafe"
)

// epoch is the time range (from, to] in which a replica's scrapes were stored. Queues of that
// replica may still deliver parts of them.
type epoch struct {
	from, to int64
	by       Replica
}

const epochBytes = int64(unsafe.Sizeof(epoch{}))

// epochLifetime is how long a past epoch is kept. Prometheus buffers about two hours of samples.
const epochLifetime = 2 * 3600_000

// elect begins the epoch of a replica, which covers the timestamps after start.
func (f *family) elect(id Replica, start int64, e *effects) {
	if f.storedTo > f.epochStart {
		f.setEpochs(append(f.pastEpochs(), epoch{f.epochStart, f.storedTo, f.elected}), e)
	}
	// Like any standby, the outgoing replica keeps its newest sample as proof that it sends a series.
	for _, m := range f.members {
		if m.source == f.elected && m.newest(m.source) == nil && f.replica(m.source) != nil {
			m.hold(heldSample{t: m.lastT, v: m.lastV, by: m.source, quality: healthy}, e)
		}
	}
	f.elected, f.epochStart, f.justElected, f.unconfirmedDrop = id, start, true, false
}

// electedAt returns the replica whose epoch includes t, or 0 if there is none.
func (f *family) electedAt(t int64) Replica {
	if t > f.epochStart {
		return f.elected
	}
	for _, x := range f.pastEpochs() {
		if x.from < t && t <= x.to {
			return x.by
		}
	}
	return 0
}

func (f *family) pastEpochs() []epoch {
	if f.epochs == nil {
		return nil
	}
	return *f.epochs
}

func (f *family) setEpochs(epochs []epoch, e *effects) {
	epochs = epochs[max(0, len(epochs)-maxEpochs):]
	e.bytes += int64(len(epochs)-len(f.pastEpochs())) * epochBytes
	if f.epochs = nil; len(epochs) > 0 {
		f.epochs = new(slices.Clone(epochs))
	}
}

// expireEpoch forgets the oldest epoch if it ended long before the newest stored scrape.
func (f *family) expireEpoch(storedTo int64, e *effects) {
	if epochs := f.pastEpochs(); len(epochs) > 0 && epochs[0].to+epochLifetime < storedTo {
		f.setEpochs(epochs[1:], e)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"cmp"
	"math"
	"slices"
	"unsafe"

	"github.com/deucaliondb/deucalion/storage"
)

// replica is what a family knows about one of its senders.
type replica struct {
	cadence
	id      Replica
	quality quality // The best quality among its samples at newest.
	// overlaps is true if it has sent at the same time as another replica. That distinguishes the
	// replicas of a pair from one sender that has changed its name.
	overlaps bool
}

const replicaBytes = int64(unsafe.Sizeof(replica{}))

// replica returns the replica with the given ID, or nil.
func (f *family) replica(id Replica) *replica {
	for i := range f.replicas {
		if f.replicas[i].id == id {
			return &f.replicas[i]
		}
	}
	return nil
}

func (f *family) isAlive(r *replica, now int64) bool { return now < r.lastSeen()+f.timeout() }

func (f *family) hasLiveStandby(now int64) bool {
	for i := range f.replicas {
		if r := &f.replicas[i]; r.id != f.elected && f.isAlive(r, now) {
			return true
		}
	}
	return false
}

// recordArrival updates the replica that has sent h, and the interval of the family. clock is the
// newest timestamp in the whole state.
func (f *family) recordArrival(h *heldSample, clock int64, e *effects) {
	newest := f.newest()
	r := f.replica(h.by)
	if r == nil {
		r = f.addReplica(h.by, e)
		if h.t+forgetDelay < f.storedTo {
			f.presumeAllSeries(h, e)
		}
	}
	if h.by != f.elected && h.t <= f.storedTo {
		r.overlaps = true
	}
	if h.t < r.newest {
		return
	}
	if h.t == r.newest {
		r.quality = max(r.quality, h.quality)
		return
	}

	// h is the first sample of a new scrape.
	wasDown, previous := r.quality == down, r.newest
	if h.by == f.elected && !wasDown && f.knowsInterval() && isGap(newest, h.t, f.interval()) {
		f.extendStandbyLag(newest, h.t-f.interval())
	}
	r.advance(h.t, newest, clock, f.every)
	// Neither a stale marker nor the first value after one comes at the regular interval.
	if regular := !h.stale && (!wasDown || h.quality == down); regular && previous != storage.NoTime {
		f.every = r.learnInterval(f.every, clamp32(h.t-previous))
	}
	r.quality = h.quality
	if !h.stale && len(f.replicas) > 1 {
		f.updateAligned(r)
	}
}

// presumeAllSeries assumes that the replica of h sends all series. Its backlog is so long that the
// family may have forgotten it, and the series in its slower queues must not fall back to others.
func (f *family) presumeAllSeries(h *heldSample, e *effects) {
	for _, m := range f.members {
		if m.isActive() && m.fallback == 0 && len(f.members) > 1 {
			m.hold(heldSample{t: min(h.t-1, m.lastT), v: math.NaN(), by: h.by, quality: healthy}, e)
		}
	}
}

// extendStandbyLag keeps the standbys that were alive at the time from alive until the time to. The
// elected replica has skipped that range, so nothing showed how far they lag.
func (f *family) extendStandbyLag(from, to int64) {
	for i := range f.replicas {
		if r := &f.replicas[i]; r.id != f.elected && f.isAlive(r, from) {
			r.lag = max(r.lag, clamp32(to-r.newest))
		}
	}
}

// updateAligned updates f.aligned after r has sent a new scrape.
func (f *family) updateAligned(r *replica) {
	for i := range f.replicas {
		if other := &f.replicas[i]; other != r {
			var proven bool
			if f.aligned, proven = r.isAligned(&other.cadence, f.every, f.aligned); proven {
				return
			}
		}
	}
}

// addReplica adds a replica. The first one of a family is elected.
func (f *family) addReplica(id Replica, e *effects) *replica {
	if len(f.replicas) == maxReplicas {
		f.evictOldest(e)
	}
	f.replicas = append(f.replicas, replica{id: id, cadence: cadence{newest: storage.NoTime}})
	e.bytes += replicaBytes
	f.elected = cmp.Or(f.elected, id)
	return &f.replicas[len(f.replicas)-1]
}

// evictOldest removes the replica with the oldest samples. So many names come from a sender whose
// name keeps changing, so the samples of the evicted name are stored and not discarded.
func (f *family) evictOldest(e *effects) {
	oldest := func() Replica {
		return slices.MinFunc(f.replicas, func(a, b replica) int { return cmp.Compare(a.newest, b.newest) }).id
	}
	id := oldest()
	for s := f.nextScrape(f.replica(id)); s.found; s = f.nextScrape(f.replica(id)) {
		f.commit(s, false, e)
	}
	f.removeReplica(id, e)
	if f.elected == id {
		f.elect(oldest(), f.storedTo, e)
	}
}

func (f *family) removeReplica(id Replica, e *effects) {
	f.replicas = slices.DeleteFunc(f.replicas, func(r replica) bool { return r.id == id })
	e.bytes -= replicaBytes
	f.unconfirmedDrop = f.unconfirmedDrop && len(f.replicas) > 1
	for _, m := range f.members {
		m.discard(id, math.MaxInt64, e)
	}
}

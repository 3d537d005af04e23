// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"cmp"
	"math"
	"slices"
	"unsafe"

	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/storage"
)

// Durations are in milliseconds.
const (
	// lookback is the default lookback of PromQL, and so the longest useful scrape interval. It is
	// assumed while the interval of a family is not known.
	lookback = 5 * 60_000
	// queueDelay is how long a healthy sender may take to deliver a sample. It is twice the default
	// batch_send_deadline of Prometheus.
	queueDelay = 10_000
	// holdDelay is how long, beyond one interval, a sample waits for the rest of its family.
	holdDelay = 2 * 60_000
	// shortestHold is how long the samples of a replica can be held at short intervals, where
	// minHeld samples would not cover the ordinary lag of a queue.
	shortestHold = 60_000
	// forgetDelay is how long, beyond its patience, a family remembers a silent replica.
	forgetDelay = 10 * 60_000
	// minRestart is less than the time between the scrapes before and after a restart of a sender.
	minRestart = 900
	// jitter is the tolerance for the timestamps of regular scrapes.
	jitter = 10
)

// These limits bound the memory and the work per sample.
const (
	minHeld     = 8    // Limit on the held samples per series and replica; see capacity.
	maxHeld     = 64   // The most that this limit grows to at short intervals.
	maxReplicas = 8    // Replicas per family.
	maxTerms    = 8    // Past terms per family.
	maxMembers  = 1024 // Series per family. Further ones are families of their own.
)

// family is the election state of a metric family.
type family struct {
	members  []*Member
	replicas []replica // Always includes the elected replica.
	pace     *pace     // Only used while the family is steady.
	terms    *[]term   // Past terms, oldest first. Nil if there are none.
	to       int64     // Timestamp of the newest stored scrape, or storage.NoTime.
	cut      int64     // The term of the elected replica covers the timestamps after this one.
	since    int64     // Timestamp since which the stored scrapes have no gap.
	elected  pairs.Replica
	every    uint32 // Scrape interval, or 0 if it is not known yet.
	touched  uint32 // The sweep period in which the latest sample arrived.
	awaited  uint16 // Where awaits begins. It affects no result, and is not in snapshots.
	idle     uint8  // Number of sweeps since then, up to 2, or settled.
	flags
}

type flags struct {
	down    bool // The newest stored scrape has lost the target, or there is none.
	aligned bool // The replicas use the same timestamps, as they do for rules.
	guarded bool // No scrape has been stored since the election changed.
	keyed   bool // Further series may join the family.
	suspect bool // A recorded value has collapsed, and no other replica has been heard since.
	// The order and the flags of the replicas while the family is steady.
	standbyFirst, electedOverlaps bool
}

// replica is what a family knows about one of its senders.
type replica struct {
	cadence
	id       pairs.Replica
	quality  quality // The best quality among its samples at newest.
	overlaps bool    // It was sending while another replica's samples were stored.
}

// term is the time range (from, to] in which a replica's scrapes were stored. Queues of that
// replica may still deliver parts of them.
type term struct {
	from, to int64
	by       pairs.Replica
}

func newFamily() *family {
	return &family{pace: new(pace), to: storage.NoTime, cut: storage.NoTime, since: storage.NoTime, flags: flags{down: true}}
}

func (f *family) interval() int64 { return cmp.Or(int64(f.every), lookback) }

func (f *family) patience() int64 { return patienceFor(f.interval()) }

// capacity returns how many samples are held per series and replica.
func (f *family) capacity(e *effects) int {
	if !e.strict {
		return minHeld
	}
	return int(min(max(shortestHold/f.interval(), minHeld), maxHeld))
}

// newest returns the newest timestamp that any replica has sent.
func (f *family) newest() int64 {
	t := f.to
	for i := range f.replicas {
		t = max(t, f.replicas[i].newest)
	}
	return t
}

// hasEnded reports whether nothing continues the stored scrapes. Unlike other series, up continues
// while the target is lost.
func (f *family) hasEnded() bool {
	return f.down && (f.members[0].kind != upKind || f.members[0].by == 0)
}

func (f *family) replica(id pairs.Replica) *replica {
	for i := range f.replicas {
		if f.replicas[i].id == id {
			return &f.replicas[i]
		}
	}
	return nil
}

func (f *family) isAlive(r *replica, now int64) bool { return now < r.heard()+f.patience() }

// hear records the arrival of a sample. clock is the newest timestamp in the whole state.
func (f *family) hear(h *heldSample, clock int64, e *effects) {
	newest := f.newest()
	r := f.replica(h.by)
	if r == nil {
		r = f.addReplica(h.by, e)
		if h.t+forgetDelay < f.to {
			f.presumeComplete(h, e)
		}
	}
	if h.by != f.elected && h.t <= f.to {
		r.overlaps = true
	}
	if h.t < r.newest {
		return
	}
	if h.t == r.newest {
		r.quality = max(r.quality, h.quality)
		return
	}
	if h.by == f.elected && r.quality > lost && f.every > 0 && isGap(newest, h.t, f.interval()) {
		f.excuseSilence(newest, h.t-f.interval())
	}
	previous := r.newest
	r.advance(h.t, newest, clock, f.every)
	if previous != storage.NoTime && !h.stale && (r.quality > lost || h.quality == lost) {
		f.every = r.learnInterval(f.every, clamp32(h.t-previous))
	}
	r.quality = h.quality
	if !h.stale && len(f.replicas) > 1 {
		f.compareTimestamps(r)
	}
}

// presumeComplete assumes that the replica of h sends all series. Its backlog is so long that the
// family may have forgotten it, and the series in its slower queues must not be adopted from others.
func (f *family) presumeComplete(h *heldSample, e *effects) {
	for _, m := range f.members {
		if m.by != 0 && m.guest == 0 && len(f.members) > 1 {
			m.hold(heldSample{t: min(h.t-1, m.lastT), v: math.NaN(), by: h.by, quality: sound}, e)
		}
	}
}

// excuseSilence does not count the time between from and to against the standbys. The elected
// replica has skipped it, so nothing showed how far they lag.
func (f *family) excuseSilence(from, to int64) {
	for i := range f.replicas {
		if r := &f.replicas[i]; r.id != f.elected && f.isAlive(r, from) {
			r.lag = max(r.lag, clamp32(to-r.newest))
		}
	}
}

// compareTimestamps updates aligned after r has sent a new scrape.
func (f *family) compareTimestamps(r *replica) {
	for i := range f.replicas {
		if other := &f.replicas[i]; other != r {
			var proven bool
			if f.aligned, proven = r.isAligned(&other.cadence, f.every, f.aligned); proven {
				return
			}
		}
	}
}

const (
	replicaBytes = int64(unsafe.Sizeof(replica{}))
	termBytes    = int64(unsafe.Sizeof(term{}))
)

func (f *family) addReplica(id pairs.Replica, e *effects) *replica {
	if len(f.replicas) == maxReplicas {
		f.evictOldest(e)
	}
	f.replicas = append(f.replicas, replica{id: id, cadence: cadence{newest: storage.NoTime}})
	e.bytes += replicaBytes
	f.elected = cmp.Or(f.elected, id)
	return &f.replicas[len(f.replicas)-1]
}

// evictOldest makes room for another replica. So many names come from a sender whose name keeps
// changing, so the samples of the evicted name are stored and not discarded.
func (f *family) evictOldest(e *effects) {
	oldest := func() pairs.Replica {
		return slices.MinFunc(f.replicas, func(a, b replica) int { return cmp.Compare(a.newest, b.newest) }).id
	}
	id := oldest()
	for s := f.nextScrape(f.replica(id)); s.found; s = f.nextScrape(f.replica(id)) {
		f.commit(s, false, e)
	}
	f.removeReplica(id, e)
	if f.elected == id {
		f.elect(oldest(), f.to, e)
	}
}

func (f *family) removeReplica(id pairs.Replica, e *effects) {
	f.replicas = slices.DeleteFunc(f.replicas, func(r replica) bool { return r.id == id })
	e.bytes -= replicaBytes
	f.suspect = f.suspect && len(f.replicas) > 1
	for _, m := range f.members {
		m.discard(id, math.MaxInt64, e)
	}
}

// elect starts the term of a replica, which covers the timestamps after cut.
func (f *family) elect(id pairs.Replica, cut int64, e *effects) {
	if f.to > f.cut {
		f.setTerms(append(f.pastTerms(), term{f.cut, f.to, f.elected}), e)
	}
	// Like any standby, the outgoing replica keeps its newest sample as proof that it sends a series.
	for _, m := range f.members {
		if m.by == f.elected && m.newest(m.by) == nil && f.replica(m.by) != nil {
			m.hold(heldSample{t: m.lastT, v: m.lastV, by: m.by, quality: sound}, e)
		}
	}
	f.elected, f.cut, f.guarded, f.suspect = id, cut, true, false
}

func (f *family) pastTerms() []term {
	if f.terms == nil {
		return nil
	}
	return *f.terms
}

func (f *family) setTerms(terms []term, e *effects) {
	terms = terms[max(0, len(terms)-maxTerms):]
	e.bytes += int64(len(terms)-len(f.pastTerms())) * termBytes
	if f.terms = nil; len(terms) > 0 {
		f.terms = new(slices.Clone(terms))
	}
}

// ownerAt returns the replica whose term includes t, or 0 if there is none.
func (f *family) ownerAt(t int64) pairs.Replica {
	if t > f.cut {
		return f.elected
	}
	for _, x := range f.pastTerms() {
		if x.from < t && t <= x.to {
			return x.by
		}
	}
	return 0
}

// clone returns a copy in the general form that shares no mutable state with f.
func (f *family) clone() *family {
	c := *f
	c.replicas, c.members = slices.Clone(f.replicas), make([]*Member, len(f.members))
	c.terms = new(slices.Clone(f.pastTerms()))
	if f.isSteady() {
		c.load(nil)
	}
	c.pace = nil
	members := make([]Member, len(f.members))
	for i, m := range f.members {
		members[i] = *m
		members[i].family, members[i].held = &c, slices.Clone(m.held)
		if f.isSteady() {
			members[i].load(nil)
		}
		c.members[i] = &members[i]
		for j, h := range m.held {
			if h.full != nil { // Storing a histogram may modify it.
				members[i].held[j].full = new(Clone(*h.full))
			}
		}
	}
	return &c
}

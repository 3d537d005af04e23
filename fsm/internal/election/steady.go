// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

// This file is the fast path for nearly all samples: the next regular one of a healthy family. It
// has the same effect as observe, which TestSteadyPath checks.

// observeSteady processes h if it qualifies for the fast path. Otherwise it has no effect and
// returns false.
func (f *family) observeSteady(m *Member, h *heldSample, clock int64, e *effects) (_ Verdict, ok bool) {
	if h.quality != sound || f.down || f.guarded || f.cut > f.to || m.lastT != f.to || m.guest != 0 || h.t <= f.to {
		return 0, false
	}
	elected := f.replica(f.elected)
	if elected.newest > f.to || f.newest() > f.to+f.interval()*3/2 || h.t > f.to+f.interval()*3/2 {
		return 0, false // The elected replica has held samples, or may be overdue.
	}
	if h.by != f.elected {
		if len(m.held) != 1 || m.held[0].by != h.by || m.held[0].t > f.to || m.held[0].full != nil || h.full != nil {
			return 0, false
		}
		if f.hear(h, clock, e); f.isOverdue() {
			return f.observeHeard(m, *h, e), true
		}
		h.fell = m.held[0].stale || h.v < m.held[0].v
		m.held[0] = *h
		return Standby, true
	}
	if len(f.members) > 1 || m.newest(h.by) != nil || !f.allOverlap() {
		return 0, false
	}
	// The sample may change the interval.
	if f.hear(h, clock, e); f.every > 0 && f.leavesGap(scrape{t: h.t}) {
		return f.observeHeard(m, *h, e), true
	}
	m.store(*h, e)
	f.to, m.trust = h.t, min(m.trust+1, 1)
	return Standby, true
}

func (f *family) isOverdue() bool { return f.newest() >= f.to+f.takeoverAge() }

// allOverlap reports whether a commit would leave replica.overlaps unchanged.
func (f *family) allOverlap() bool {
	for i := range f.replicas {
		if !f.replicas[i].overlaps {
			return len(f.replicas) == 1
		}
	}
	return true
}

// Prefetch reads the state of the members that are about to get a sample, and returns a meaningless
// number. A sample needs a chain of cache misses, but those of different members can overlap.
func Prefetch(members []*Member) (sum int64) {
	for _, m := range members {
		if m != nil {
			sum += m.lastT + int64(m.kind)
		}
	}
	for _, m := range members {
		if m != nil {
			sum += m.family.to + int64(m.family.idle) + int64(len(m.family.members))
			if len(m.held) > 0 {
				sum += m.held[0].t
			}
		}
	}
	for _, m := range members {
		if m != nil && len(m.family.replicas) > 0 {
			sum += m.family.replicas[0].newest
		}
	}
	return sum
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"slices"

	"github.com/deucaliondb/deucalion/storage"
)

// commit stores a scrape, and elects its replica. If timedOut is true, the family stops waiting for
// the series that the scrape lacks.
func (f *family) commit(s scrape, timedOut bool, e *effects) {
	if s.by != f.elected {
		start := s.t - 1
		if f.down { // No series is awaited, so a slower queue may still deliver earlier scrapes.
			start = max(f.storedTo, f.epochStart)
		}
		f.elect(s.by, start, e)
	}
	if f.justElected && f.causesFalseReset(s, e) {
		f.epochStart = s.t // This skips the scrape; see floor.
		return
	}
	if e.strict && (timedOut || s.partial) {
		f.endConflicting(s, e)
	}
	for _, m := range f.members {
		f.commitMember(m, s, timedOut, e)
	}
	f.recordGap(s)
	f.storedTo, f.down, f.justElected = s.t, s.quality == down, false

	isDrop := s.quality == degraded && f.members[0].kind == recordedKind
	if e.strict && isDrop && len(f.replicas) > 1 {
		confirms := func(r replica) bool { return r.id != s.by && r.newest >= s.t }
		f.unconfirmedDrop = !slices.ContainsFunc(f.replicas, confirms)
	}
	for _, m := range f.members {
		m.discardCommitted(s, e)
		// A marker ends only its own series.
		f.down = f.down && (m.kind == upKind || !f.expects(m))
		if m.lastT < s.t && len(m.held) > 0 {
			f.fallBack(m, s.t-f.interval()-holdDelay, e)
		}
	}
	f.recordOverlaps(s)
}

// commitMember stores the sample that s has for m, or handles its absence.
func (f *family) commitMember(m *Member, s scrape, timedOut bool, e *effects) {
	if m.fallback == s.by {
		m.fallback = 0
	}
	if m.lastT >= s.t {
		return
	}
	switch next := m.first(s.by, s.t-1); {
	case next != nil && next.t == s.t:
		m.store(*next, e)
		m.markPresent()
		m.fallback = 0
	case !m.isActive():
	case next == nil && m.fallback == 0 && m.endedBy(s.by): // It ended before the replica was elected.
		m.store(m.marker(s.by, s.t), e)
	case f.isSuperseded(m, s.by, s.t):
		m.store(m.marker(s.by, s.t), e)
	case next != nil:
		m.presence = presenceAfterSkip
	case m.presence >= 0 && m.isSentBy(s.by) && m.isSentByOther(s.by, s.t-f.timeout()):
		// Only this replica's queue is stuck. Waiting for the series lets a standby take over.
		m.presence = present
	case timedOut:
		m.presence = min(m.presence, 0)
	}
}

// endConflicting stores a stale marker for each series that s lacks, if s begins a conflicting one.
// The sender has lost its own marker, and an alert would otherwise be both pending and firing.
func (f *family) endConflicting(s scrape, e *effects) {
	for _, m := range f.members {
		h := m.sampleOf(s)
		if begins := !m.isActive() && h != nil && !h.stale; !begins {
			continue
		}
		for other := range m.Conflicting() {
			if other.isActive() && other.lastT < s.t && other.sampleOf(s) == nil {
				other.store(other.marker(s.by, s.t), e)
			}
		}
	}
}

// discardCommitted discards the held samples of the replica of s up to that scrape. If s lacks the
// series, the newest sample stays. It shows that the replica sends the series, which must not fall
// back to a standby while its queue catches up.
func (m *Member) discardCommitted(s scrape, e *effects) {
	upTo := s.t
	if h := m.newest(s.by); h != nil && m.lastT < s.t && m.isActive() {
		upTo = min(s.t, h.t-1)
	}
	m.discard(s.by, upTo, e)
}

// recordOverlaps updates replica.overlaps after s was stored.
func (f *family) recordOverlaps(s scrape) {
	if len(f.replicas) < 2 {
		return
	}
	for i := range f.replicas {
		if r := &f.replicas[i]; !r.overlaps {
			r.overlaps = r.newest <= s.t || r.id != s.by && f.scrapeAfter(r.id, storage.NoTime).t <= s.t
		}
	}
}

// fallBack stores a series that only a standby sends, if it has a held sample up to the given time.
// The series then counts as expected, so that a standby with all series of the family takes over.
func (f *family) fallBack(m *Member, upTo int64, e *effects) {
	i := slices.IndexFunc(m.held, func(h heldSample) bool {
		return h.by != f.elected && !h.stale && m.lastT < h.t && h.t <= upTo
	})
	if i < 0 {
		return
	}
	first := m.held[i]
	comesFromElected := m.isSentBy(f.elected) || f.expects(m) && m.fallback == 0
	conflicts := func(other *Member) bool {
		return m.conflictsWith(other) && (other.isActive() || other.lastT >= first.t)
	}
	if comesFromElected || slices.ContainsFunc(f.members, conflicts) {
		return
	}
	m.fallback, m.presence = first.by, present
	for _, h := range m.held {
		if h.by == m.fallback && h.t > m.lastT {
			m.store(h, e)
		}
	}
	m.discard(m.fallback, m.lastT, e)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"slices"

	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/storage"
)

// scrape describes the held samples that one replica has for a family at one timestamp.
type scrape struct {
	t        int64
	jump     float64 // The distance of a recorded value from the stored one, or 0.
	by       pairs.Replica
	quality  quality
	found    bool
	complete bool // No further sample of the scrape is expected.
	torn     bool // A series has skipped the scrape, usually because a crash lost its queue.
}

// floor returns the timestamp after which the scrapes of a replica can still be stored. It is
// never below cut, so every call of commit makes progress, even if it skips the scrape.
func (f *family) floor(r *replica) int64 {
	if r.id == f.elected || f.hasEnded() {
		return max(f.to, f.cut)
	}
	// A scrape right after the stored one is a copy of it, and would distort irate. It is kept
	// if the gap until the next one would come close to the lookback.
	near := max(min(int64(f.every), lookback-int64(f.every))/2-1, 0)
	switch {
	case f.every == 0:
		near = minRestart
	case !r.overlaps: // It may be a lone sender that has restarted under another name.
		near = min(near, minRestart)
	case f.aligned: // Samples at irregular times are no copies, but a scrape may start a little late.
		near = min(near, 1000)
	}
	return max(f.to+near, f.cut)
}

func (f *family) nextScrape(r *replica) scrape { return f.scrapeAfter(r.id, f.floor(r)) }

// scrapeAfter returns the oldest scrape of a replica after t.
func (f *family) scrapeAfter(by pairs.Replica, t int64) scrape {
	s := scrape{by: by}
	for _, m := range f.members {
		h := m.first(by, t)
		// A standby's marker for a series that has already ended changes nothing.
		if h != nil && h.stale && m.by == 0 && by != f.elected {
			h = m.first(by, h.t)
		}
		switch {
		case h == nil:
		case !s.found || h.t < s.t:
			s.found, s.t, s.quality, s.jump = true, h.t, h.quality, m.jumpTo(h.v)
		case h.t == s.t:
			s.quality = max(s.quality, h.quality)
		}
	}
	s.complete = s.found && !f.awaits(by, s.t) && (by != f.elected || !f.lacksNewSeries(s))
	s.torn = s.complete && len(f.members) > 1 && f.isTorn(s)
	return s
}

// isTorn reports whether the next sample of an expected series is a whole interval after s.
func (f *family) isTorn(s scrape) bool {
	return slices.ContainsFunc(f.members, func(m *Member) bool {
		h := m.first(s.by, s.t-1)
		return h != nil && h.t >= s.t+max(f.interval()-jitter, 1) && m.lastT < s.t && f.expects(m)
	})
}

// awaits reports whether a replica has yet to deliver an expected series up to t. A sender keeps
// the samples of each series in order, so a later sample shows that none is missing.
func (f *family) awaits(by pairs.Replica, t int64) bool {
	// Samples tend to arrive in the order of the members, so the search goes backward. It begins with
	// the member that was missing last time, which keeps the work per scrape linear.
	i := min(int(f.awaited), len(f.members)-1) + 1
	for range f.members {
		if i--; i < 0 {
			i = len(f.members) - 1
		}
		m := f.members[i]
		if !f.expects(m) || m.guest == by {
			continue
		}
		h := m.newest(by)
		delivered := h != nil && (h.t >= t || f.hasJustEnded(m, by) && !f.resumes(by, t))
		if !delivered && !f.isSuperseded(m, by, t) {
			f.awaited = uint16(i)
			return true
		}
	}
	f.awaited = maxMembers
	return false
}

// lacksNewSeries reports whether a live standby has begun a series before the scrape s, which lacks
// it. The queue for that series may be stuck, and nothing else shows that while the series is not
// stored. The standby must have all other series too, because waiting only helps if it can take
// over.
func (f *family) lacksNewSeries(s scrape) bool {
	return len(f.members) > 1 && slices.ContainsFunc(f.members, func(m *Member) bool {
		if m.by != 0 || len(m.held) == 0 || m.first(s.by, m.lastT) != nil {
			return false
		}
		return slices.ContainsFunc(f.replicas, func(r replica) bool {
			h := m.first(r.id, m.lastT)
			return h != nil && h.t < s.t && !m.hasMarker(r.id, h.t) && f.isAlive(&r, f.newest()) &&
				!f.isSuperseded(m, s.by, s.t) && !f.awaits(r.id, h.t)
		})
	})
}

// hasJustEnded reports whether the last word of a replica on m is a recent stale marker. A marker that
// the stored series has long outlived only means that the replica had lost the target.
func (f *family) hasJustEnded(m *Member, by pairs.Replica) bool {
	h := m.newest(by)
	return h != nil && h.stale && m.lastT < h.t+f.patience()
}

// resumes reports whether a replica's scrape at t may be its first one after stale markers.
func (f *family) resumes(by pairs.Replica, t int64) bool {
	return slices.ContainsFunc(f.members, func(m *Member) bool {
		h := m.first(by, t-1)
		return h != nil && h.fell
	})
}

// expects reports whether a complete scrape includes m. That holds as long as any replica sends the
// series, however long the elected replica's queue has been stuck.
func (f *family) expects(m *Member) bool {
	return m.by != 0 && m.trust > 0 && (m.lastT+lookback >= f.to || m.isSentByOther(f.elected, f.to-lookback))
}

// isSuperseded reports whether a replica sends, from t on, another series in place of m.
func (f *family) isSuperseded(m *Member, by pairs.Replica, t int64) bool {
	if m.by == by {
		return false // The replica will end the series itself.
	}
	return slices.ContainsFunc(f.members, func(other *Member) bool {
		if other == m || other.role != m.role {
			return false
		}
		h := other.first(by, t-1)
		return h != nil && !h.stale
	})
}

// commit stores a scrape, and elects its replica. If giveUp is true, the family stops waiting for
// the series that the scrape lacks.
func (f *family) commit(s scrape, giveUp bool, e *effects) {
	if s.by != f.elected {
		cut := s.t - 1
		if f.down { // No series is awaited, so a slower queue may still deliver earlier scrapes.
			cut = max(f.to, f.cut)
		}
		f.elect(s.by, cut, e)
	}
	if f.guarded && f.goesBack(s, e) {
		f.cut = s.t
		return
	}
	if e.strict && (giveUp || s.torn) {
		f.endReplaced(s, e)
	}
	for _, m := range f.members {
		f.commitMember(m, s, giveUp, e)
	}
	// Late samples fill a gap series by series. A short gap is better than the part of a scrape that
	// would result if the other series have already arrived and been dropped.
	if f.down && s.quality > lost || f.every > 0 && f.leavesGap(s) && (len(f.members) == 1 || s.t > f.to+f.patience()) {
		f.since = s.t
		if f.down && len(f.members) > 1 { // Copies of s would reach only the series that have resumed.
			f.since -= int64(f.every)
		}
	}
	f.to, f.down, f.guarded = s.t, s.quality == lost, false
	if e.strict && s.quality == doubtful && f.members[0].kind == recordedKind && len(f.replicas) > 1 {
		f.suspect = !slices.ContainsFunc(f.replicas, func(r replica) bool { return r.id != s.by && r.newest >= s.t })
	}
	for _, m := range f.members {
		// The newest sample of a series that the scrape lacks shows that the replica sends it, so
		// that it is not adopted from a standby while its queue catches up.
		if h := m.newest(s.by); h != nil && m.lastT < s.t && m.by != 0 {
			m.discard(s.by, min(s.t, h.t-1), e)
		} else {
			m.discard(s.by, s.t, e)
		}
		// A marker ends only its own series.
		f.down = f.down && (m.by == 0 || m.kind == upKind || !f.expects(m))
		if m.lastT < s.t && len(m.held) > 0 {
			f.adopt(m, s.t-f.interval()-holdDelay, e)
		}
	}
	for i := range f.replicas {
		if r := &f.replicas[i]; !r.overlaps && len(f.replicas) > 1 {
			r.overlaps = r.newest <= s.t || r.id != s.by && f.scrapeAfter(r.id, storage.NoTime).t <= s.t
		}
	}
}

// endReplaced stores a stale marker for each series that s lacks, if s begins a rival of it. The
// sender has lost its own marker, and an alert would otherwise be both pending and firing.
func (f *family) endReplaced(s scrape, e *effects) {
	isIn := func(m *Member) bool {
		h := m.first(s.by, s.t-1)
		return h != nil && h.t == s.t
	}
	for _, m := range f.members {
		if m.by != 0 || !isIn(m) || m.first(s.by, s.t-1).stale {
			continue
		}
		for rival := range m.Rivals() {
			if rival.by != 0 && rival.lastT < s.t && !isIn(rival) {
				rival.store(rival.marker(s.by, s.t), e)
			}
		}
	}
}

func (f *family) commitMember(m *Member, s scrape, giveUp bool, e *effects) {
	if m.guest == s.by {
		m.guest = 0
	}
	if m.lastT >= s.t {
		return
	}
	switch h := m.first(s.by, s.t-1); {
	case h != nil && h.t == s.t:
		m.store(*h, e)
		m.trust, m.guest = min(m.trust+1, 1), 0
	case m.by == 0:
	case h == nil && m.guest == 0 && m.endedBy(s.by), f.isSuperseded(m, s.by, s.t):
		// The replica ended the series before it was elected, or never had it.
		m.store(m.marker(s.by, s.t), e)
	case h != nil:
		m.trust = outOfStep
	case m.trust >= 0 && m.isSentBy(s.by) && m.isSentByOther(s.by, s.t-f.patience()):
		// Only this replica's queue is stuck. Waiting for the series lets a standby take over.
		m.trust = 1
	case giveUp:
		m.trust = min(m.trust, 0)
	}
}

// leavesGap reports whether at least one scrape is missing between the stored ones and s.
func (f *family) leavesGap(s scrape) bool { return isGap(f.to, s.t, f.interval()) }

// goesBack reports whether a counter in s is below its stored value, because the previous replica
// read it later than its timestamp says. Values are never adjusted, so the scrape is skipped. Two
// replicas can also disagree permanently, so skipping ends after a few intervals.
func (f *family) goesBack(s scrape, e *effects) bool {
	if s.t > f.to+CounterHorizon(int64(f.every)) {
		return false
	}
	// Skipping must not thin a lone sender that has changed its name, or make a gauge vanish from
	// queries. It then takes a certain counter. Any series may vanish for a tiny fall, because a
	// false reset of a large sum is worse.
	lone := !slices.ContainsFunc(f.replicas, func(r replica) bool { return r.overlaps }) || e.strict && f.succeedsLoneSender(s.by)
	vanishes := s.t+int64(f.every) > f.to+lookback
	return slices.ContainsFunc(f.members, func(m *Member) bool {
		h := m.first(s.by, s.t-1)
		if h == nil || h.t != s.t || !m.goesBack(h) {
			return false
		}
		certain := m.kind == counterKind || isCounterHistogram(h.full)
		return certain || !lone && (!vanishes || h.v > m.lastV*0.999)
	})
}

// succeedsLoneSender reports whether a replica has appeared only after the last stored scrape, whose
// sender had no live partner.
func (f *family) succeedsLoneSender(by pairs.Replica) bool {
	alive := 0
	for i := range f.replicas {
		if r := &f.replicas[i]; r.id != by && f.isAlive(r, f.to) {
			alive++
		}
	}
	return alive <= 1 && !f.replica(by).overlaps
}

// adopt stores a series that only a standby sends, if it has a held sample up to the given time.
// The series then counts as expected, so that a standby with all series of the family takes over.
func (f *family) adopt(m *Member, upTo int64, e *effects) {
	i := slices.IndexFunc(m.held, func(h heldSample) bool {
		return h.by != f.elected && !h.stale && m.lastT < h.t && h.t <= upTo
	})
	if i < 0 || m.isSentBy(f.elected) || f.expects(m) && m.guest == 0 || slices.ContainsFunc(f.members, func(other *Member) bool {
		return other != m && other.role == m.role && (other.by != 0 || other.lastT >= m.held[i].t)
	}) {
		return
	}
	m.guest, m.trust = m.held[i].by, 1
	for _, h := range m.held {
		if h.by == m.guest && h.t > m.lastT {
			m.store(h, e)
		}
	}
	m.discard(m.guest, m.lastT, e)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"slices"
)

// scrape describes the held samples that one replica has for a family at one timestamp. If there
// are none, all fields except by are zero.
type scrape struct {
	t       int64
	jump    float64 // The distance of a recorded value from the stored one, or 0.
	by      Replica
	quality quality // The best quality among its samples.
	found   bool
	final   bool // No further sample of the scrape is expected.
	partial bool // It is final but lacks a series, usually because a crash lost a queue.
}

// hasValues reports whether s exists and has a sample other than a stale marker or up == 0.
func (s scrape) hasValues() bool { return s.quality > down }

// floor returns the timestamp after which the scrapes of a replica can still be stored. It is
// never below epochStart, so every call of commit makes progress, even if it skips the scrape.
func (f *family) floor(r *replica) int64 {
	if r.id == f.elected || f.hasEnded() {
		return max(f.storedTo, f.epochStart)
	}
	// A scrape right after the stored one is a copy of it, and would distort irate. It is kept
	// if the gap until the next one would come close to the lookback.
	near := max(min(int64(f.every), lookback-int64(f.every))/2-1, 0)
	switch {
	case !f.knowsInterval():
		near = minRestart
	case !r.overlaps: // It may be a lone sender that has restarted under another name.
		near = min(near, minRestart)
	case f.aligned: // Samples at irregular times are no copies, but a scrape may start a little late.
		near = min(near, 1000)
	}
	return max(f.storedTo+near, f.epochStart)
}

// nextScrape returns the oldest scrape of a replica that can still be stored.
func (f *family) nextScrape(r *replica) scrape { return f.scrapeAfter(r.id, f.floor(r)) }

// scrapeAfter returns the oldest scrape of a replica after t.
func (f *family) scrapeAfter(by Replica, t int64) scrape {
	s := scrape{by: by}
	for _, m := range f.members {
		h := m.first(by, t)
		// A standby's marker for a series that has already ended changes nothing.
		if h != nil && h.stale && !m.isActive() && by != f.elected {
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
	s.final = s.found && !f.awaits(by, s.t) && (by != f.elected || !f.lacksNewSeries(s))
	s.partial = s.final && len(f.members) > 1 && f.skipsSeries(s)
	return s
}

// expects reports whether a whole scrape includes m. That holds as long as any replica sends the
// series, however long the elected replica's queue has been stuck.
func (f *family) expects(m *Member) bool {
	if !m.isActive() || m.presence < present {
		return false
	}
	return m.lastT+lookback >= f.storedTo || m.isSentByOther(f.elected, f.storedTo-lookback)
}

// awaits reports whether a replica has yet to deliver an expected series up to t.
func (f *family) awaits(by Replica, t int64) bool {
	// Samples tend to arrive in the order of the members, so the search goes backward. It begins with
	// the member that was missing last time, which keeps the work per scrape linear.
	i := min(int(f.awaited), len(f.members)-1) + 1
	for range f.members {
		if i--; i < 0 {
			i = len(f.members) - 1
		}
		m := f.members[i]
		if !f.expects(m) || m.fallback == by {
			continue
		}
		if !f.hasDelivered(m, by, t) && !f.isSuperseded(m, by, t) {
			f.awaited = uint16(i)
			return true
		}
	}
	f.awaited = maxMembers
	return false
}

// hasDelivered reports whether a replica has sent all its samples of m up to t. A sender keeps the
// samples of each series in order, so a later sample shows that none is missing.
func (f *family) hasDelivered(m *Member, by Replica, t int64) bool {
	h := m.newest(by)
	return h != nil && (h.t >= t || f.hasJustEnded(m, by) && !f.mayResume(by, t))
}

// hasJustEnded reports whether a replica's newest sample of m is a recent stale marker. A marker
// that the stored series has long outlived only means that the replica had lost the target.
func (f *family) hasJustEnded(m *Member, by Replica) bool {
	h := m.newest(by)
	return h != nil && h.stale && m.lastT < h.t+f.timeout()
}

// mayResume reports whether a replica's scrape at t may be its first one after stale markers.
func (f *family) mayResume(by Replica, t int64) bool {
	return slices.ContainsFunc(f.members, func(m *Member) bool {
		h := m.first(by, t-1)
		return h != nil && h.fell
	})
}

// isSuperseded reports whether a replica sends, from t on, a series that conflicts with m.
func (f *family) isSuperseded(m *Member, by Replica, t int64) bool {
	if m.source == by {
		return false // The replica will end the series itself.
	}
	return slices.ContainsFunc(f.members, func(other *Member) bool {
		if !m.conflictsWith(other) {
			return false
		}
		h := other.first(by, t-1)
		return h != nil && !h.stale
	})
}

// lacksNewSeries reports whether a live standby has begun a series before the scrape s, which lacks
// it. The queue for that series may be stuck, and nothing else shows that while the series is not
// stored. The standby must have all other series too, or it could not take over.
func (f *family) lacksNewSeries(s scrape) bool {
	return len(f.members) > 1 && slices.ContainsFunc(f.members, func(m *Member) bool {
		onlyOthersSend := !m.isActive() && len(m.held) > 0 && m.first(s.by, m.lastT) == nil
		return onlyOthersSend && slices.ContainsFunc(f.replicas, func(r replica) bool {
			h := m.first(r.id, m.lastT)
			hasBegun := h != nil && h.t < s.t && !m.hasMarker(r.id, h.t)
			return hasBegun && f.isAlive(&r, f.newest()) && !f.isSuperseded(m, s.by, s.t) && !f.awaits(r.id, h.t)
		})
	})
}

// skipsSeries reports whether the next sample of an expected series is a whole interval after s.
func (f *family) skipsSeries(s scrape) bool {
	nextScrapeAt := s.t + max(f.interval()-jitter, 1)
	return slices.ContainsFunc(f.members, func(m *Member) bool {
		h := m.first(s.by, s.t-1)
		return h != nil && h.t >= nextScrapeAt && m.lastT < s.t && f.expects(m)
	})
}

// awaitsWholeScrape reports whether s is partial, and another replica has or may yet have a scrape
// that is not.
func (f *family) awaitsWholeScrape(s scrape, c *ruleContext) bool {
	return s.partial && slices.ContainsFunc(f.replicas, func(r replica) bool {
		if r.id == s.by {
			return false
		}
		other := f.nextScrape(&r)
		if !other.final {
			return f.isAlive(&r, c.now)
		}
		return f.replacesPartial(other, s) && (other.quality >= s.quality || !f.isOutranked(other, c))
	})
}

// replacesPartial reports whether old is partial, and s is whole and should be stored instead.
func (f *family) replacesPartial(s, old scrape) bool {
	if !old.partial || s.partial {
		return false
	}
	// The loss of the target counts too, because queries would otherwise read old for the whole
	// lookback.
	downAtSameTime := s.quality == down && !isGap(min(s.t, old.t), max(s.t, old.t), f.interval())
	return s.quality >= old.quality || downAtSameTime
}

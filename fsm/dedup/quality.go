// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"slices"
)

// quality ranks samples and scrapes. A scrape that is not healthy is held until the other live
// replicas have confirmed it, and yields to a better one. The numbers are in snapshots.
type quality uint8

const (
	// down is the quality of a stale marker and of up == 0.
	down quality = iota
	// degraded is the quality of what a replica sends after a restart with an empty disk: a pending
	// alert, or a recorded value that has dropped sharply.
	degraded
	healthy
)

// isOutranked reports whether another replica has, or is expected to have, a better scrape than s.
func (f *family) isOutranked(s scrape, c *ruleContext) bool {
	if s.quality == healthy || f.isLastResort(s, c) {
		return false
	}
	now := f.livenessTime(c)
	if s.quality == degraded {
		// Old results are better than those after a restart, so silent replicas stay alive for longer.
		if c.preview && f.isInLookback(c.now) {
			now = max(f.newest()-f.unseenLag(c), c.now-f.timeout())
		} else if c.strict {
			now -= f.unseenLag(c)
		}
	}
	for i := range f.replicas {
		if r := &f.replicas[i]; r.id != s.by && f.qualityAt(r, s.t, now) > s.quality {
			return true
		}
	}
	return false
}

// isLastResort reports whether a query would find no up at all without s. At long intervals, the
// stored samples leave the lookback before their replica counts as dead.
func (f *family) isLastResort(s scrape, c *ruleContext) bool {
	hasBetter := func(r replica) bool { return r.newest > f.storedTo && r.quality > s.quality }
	return c.preview && f.isUp() && !f.isInLookback(c.now) && !slices.ContainsFunc(f.replicas, hasBetter)
}

// livenessTime returns the time against which a replica is judged dead if that removes good data
// from a result. The time of a query is ahead by the lag that all replicas have in common, which
// must not make the healthy ones look dead. c.sentTo shows how large that lag can be.
func (f *family) livenessTime(c *ruleContext) int64 {
	if c.preview && f.isInLookback(c.now) {
		return max(f.newest(), c.now-f.timeout(), min(c.sentTo, c.now))
	}
	return c.now
}

// unseenLag returns how much more a replica may lag than the family has observed. A lag shows only
// against newer samples, which a restarted replica did not send while it was down. The result is
// small enough that the samples of the restarted replica can be held meanwhile.
func (f *family) unseenLag(c *ruleContext) int64 {
	return min(f.timeout(), longestHold(f.interval(), c.capacity)-f.timeout())
}

// qualityAt returns the quality of a replica's first scrape from t on. If that has not arrived, it
// is assumed to equal the replica's newest one, as long as the replica is alive at the time now.
func (f *family) qualityAt(r *replica, t, now int64) quality {
	if r.newest >= t {
		return f.deliveredQualityAt(r, t, now)
	}
	switch {
	case !f.isAlive(r, now):
		return down
	case r.quality == down && f.awaitsFiring(r.id):
		return degraded
	}
	return r.quality
}

// deliveredQualityAt is qualityAt for a replica that has sent a sample from t on.
func (f *family) deliveredQualityAt(r *replica, t, now int64) quality {
	// A much later scrape says nothing about t, because the target may have been down meanwhile.
	reach := f.interval() * 3 / 2
	if f.down && !f.hasEnded() { // The stored up is 0, so another 0 changes no result.
		reach = f.interval()
	}
	if s := f.scrapeAfter(r.id, t-1); s.t <= t+reach+jitter {
		return s.quality // Also if none is held, which counts as down.
	}
	if f.isAlive(r, now) && f.awaitsPending(r.id, t) {
		return degraded
	}
	return down
}

// awaitsPending reports whether a replica has yet to deliver the pending state of an alert at t.
// The firing state can overtake it in another queue.
func (f *family) awaitsPending(by Replica, t int64) bool {
	return slices.ContainsFunc(f.members, func(m *Member) bool {
		h := m.newest(by)
		isPending := m.kind == pendingKind && h != nil && !h.stale
		return isPending && h.t < t && t < h.t+f.timeout()
	})
}

// awaitsFiring reports whether a replica has ended the pending state of an alert, and has yet to
// deliver the firing state that another replica has.
func (f *family) awaitsFiring(by Replica) bool {
	endedPending := func(m *Member) bool { return m.kind == pendingKind && m.endedBy(by) }
	stillFiring := func(m *Member) bool { return m.kind != pendingKind && m.isActive() && !f.hasJustEnded(m, by) }
	return slices.ContainsFunc(f.members, endedPending) && slices.ContainsFunc(f.members, stillFiring)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"github.com/deucaliondb/deucalion/storage"
)

// observe processes a sample of a member. clock is the newest timestamp in the whole state.
func (f *family) observe(m *Member, h heldSample, clock int64, e *effects) Verdict {
	f.recordArrival(&h, clock, e)
	if m.lastT < f.storedTo {
		f.storeInherited(m, h.t, e)
	}
	fromElected := h.by == f.elected
	if f.unconfirmedDrop && !fromElected && !h.stale && h.t+f.timeout() > f.storedTo {
		f.confirmDrop(m, &h, e)
		fromElected = h.by == f.elected
	}
	if fromElected && !h.stale {
		m.fallback = 0 // The series was only late, and must come from the same replica as the others.
	}

	fromFallback := h.by == m.fallback && !fromElected
	late := h.t <= max(f.storedTo, m.lastT) || fromElected && h.t <= f.epochStart
	verdict := Standby
	switch {
	case fromFallback && h.t > m.lastT:
		m.store(h, e)
	case late:
		verdict = f.observeLate(m, h, e)
	default:
		m.hold(h, e)
	}

	c := f.contextAt(f.newest(), e)
	c.member, c.sender = m, h.by
	f.advance(&c, e)
	f.enforceCapacity(&c, e)

	// The election may have changed meanwhile.
	if verdict == Standby && h.by == f.elected && h.t > max(f.storedTo, f.epochStart) {
		return Deferred
	}
	return verdict
}

// confirmDrop compares a recorded value that has dropped with h, the first recent sample of another
// replica. After an outage of the cluster, a healthy replica looks dead until it delivers its
// backlog. One with an empty disk that took over meanwhile must not stay elected.
func (f *family) confirmDrop(m *Member, h *heldSample, e *effects) {
	switch {
	case isGap(f.storedTo, h.t, f.interval()): // The replica was down, and not just late.
		f.unconfirmedDrop = false
	case h.v > m.lastV:
		f.elect(h.by, max(f.storedTo, f.epochStart), e)
	case h.v != m.lastV || len(f.members) == 1: // An empty bucket says nothing about the others.
		f.unconfirmedDrop = false
	}
}

// observeLate processes a sample for a time that the family has already decided.
func (f *family) observeLate(m *Member, h heldSample, e *effects) Verdict {
	wasElected := f.electedAt(h.t) == h.by
	soleSource := m.fallback == 0 && (!m.isActive() || m.source == h.by)
	// The markers of the last stored scrape have ended other series, as when an alert starts to fire.
	continuesFamily := f.hasEnded() && h.t == f.storedTo && h.t > m.lastT && !m.isActive() && h.quality == healthy

	switch {
	case wasElected && h.t > m.lastT: // It came through a slower queue than the rest of its scrape.
		m.store(h, e)
		m.markPresent()
		m.fallback = 0
		f.down = f.down && (h.quality == down || h.t < f.storedTo)
		return Standby
	case wasElected && h.t <= f.epochStart: // A past epoch, even if its replica has been elected again.
		return FinishScrape
	case wasElected && soleSource:
		return Admit
	case !wasElected && continuesFamily:
		f.elect(h.by, max(f.storedTo, f.epochStart), e)
		m.store(h, e)
		m.markPresent()
		f.down = false
		return Standby
	}

	m.hold(h, e)
	// Until the interval is known, a sample near the stored ones is taken for a copy. The rest of its
	// scrape must then not fill a gap either.
	if e.strict && !f.knowsInterval() && len(f.members) > 1 && h.t > f.gaplessSince-lookback/2 {
		f.gaplessSince = min(f.gaplessSince, h.t)
	}
	if h.t >= f.gaplessSince {
		return Standby
	}
	return FillGap
}

// enforceCapacity brings the held samples of c.member and c.sender back within the capacity. It
// stores them if only a standby sends the series, and otherwise discards the oldest one.
func (f *family) enforceCapacity(c *ruleContext, e *effects) {
	m := c.member
	exceeded := func() bool { return len(m.held) > c.capacity && m.count(c.sender, storage.NoTime) > c.capacity }
	if !exceeded() {
		return
	}
	f.fallBack(m, f.storedTo, e)
	if exceeded() {
		m.discard(c.sender, m.first(c.sender, storage.NoTime).t, e)
	}
}

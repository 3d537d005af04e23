// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

// ruleContext holds the inputs of the rules other than the state of the family.
type ruleContext struct {
	now int64
	// takeoverAge is the age of the newest stored scrape at which a standby takes over.
	takeoverAge int64
	// maxWait is the age at which a scrape is stored although it is not final or leaves a gap.
	maxWait  int64
	strict   bool // See Tracker.SetStrict.
	capacity int  // See family.capacity.

	preview bool  // The result is only shown to a query, which cannot wait.
	sentTo  int64 // See Selector.SentTo. Only set for a preview.
	// ruleResults is the result of family.hasRuleResults. Only set for a preview.
	ruleResults bool

	// member has just received a sample from sender. It is nil for a sweep or a preview.
	member *Member
	sender Replica

	// choose sets these fields for each decision.
	full    bool // member cannot hold more samples of sender, so waiting would lose one.
	overdue bool // The family has waited long enough for the elected replica.
}

func (f *family) contextAt(now int64, e *effects) ruleContext {
	return ruleContext{
		now: now, takeoverAge: f.takeoverAge(), maxWait: f.interval() + holdDelay,
		strict: e.strict, capacity: f.capacity(e),
	}
}

// takeoverAge returns the age of the newest stored scrape at which the elected replica has stopped.
// A replica that keeps delivering with a lag stays elected, because its data is as good as any.
func (f *family) takeoverAge() int64 {
	if r := f.replica(f.elected); r != nil {
		return f.timeout() + int64(r.lag)
	}
	return f.timeout()
}

// advance stores all scrapes that can be decided.
func (f *family) advance(c *ruleContext, e *effects) {
	for {
		s, timedOut := f.choose(c)
		if !s.found {
			return
		}
		f.commit(s, timedOut, e)
	}
}

// choose returns the scrape to store next, if any, and whether the wait for it has timed out. The
// first rule that matches applies.
func (f *family) choose(c *ruleContext) (_ scrape, timedOut bool) {
	c.full = f.isBufferFull(c)
	c.overdue = c.full || c.now >= f.storedTo+c.takeoverAge
	alone := f.isAlone(c)
	if !c.overdue && !f.down && f.awaitsElected(alone) {
		return scrape{}, false // The usual case, decided without looking at every member.
	}

	// 1. A final scrape of the elected replica, unless another replica may have a better one.
	own := f.nextScrape(f.replica(f.elected))
	outranked := own.found && f.isOutranked(own, c)
	usable := own.found && !outranked && !f.awaitsGapFill(own, c) && !f.awaitsWholeScrape(own, c)
	if usable && own.final {
		return own, false
	}

	// 2. A scrape that cannot be held any longer, if no other one avoids a gap.
	if c.full {
		if s := f.soleGapFill(f.replica(c.sender), c); s.found {
			return s, false
		}
	}

	// 3. A final scrape of a standby that has a reason to take over.
	ready, waiting := f.standbyScrapes(own, c)
	if ready.found {
		return ready, false
	}

	// 4. Any scrape of a sender that is alone, because nothing could replace it.
	if usable && alone {
		return own, false
	}

	// 5. Any scrape, once a wait has timed out. The elected replica's is preferred. A degraded one
	// that leaves no gap rarely comes from a restart, and dropping it would leave a gap that the
	// lagging standby is too late to fill.
	keepDegraded := c.full && own.quality == degraded && !f.leavesGap(own)
	acceptable := own.found && (!outranked || keepDegraded)
	if acceptable && (c.hasTimedOut(own) || c.hasTimedOut(waiting)) {
		return own, true
	}
	if c.overdue && c.hasTimedOut(waiting) {
		return waiting, true
	}

	// 6. The end of the family, if the elected replica died before it could confirm it.
	if c.overdue && !own.hasValues() && !waiting.hasValues() {
		return f.unconfirmedEnd(c), false
	}
	return scrape{}, false
}

// isBufferFull reports whether the member that has just received a sample holds too many samples of
// that sender that could still be stored.
func (f *family) isBufferFull(c *ruleContext) bool {
	if c.member == nil || len(c.member.held) <= c.capacity {
		return false
	}
	return c.member.count(c.sender, f.floor(f.replica(c.sender))) > c.capacity
}

// isAlone reports whether the elected replica has no live standby. A preview ignores the time of
// the query, because the silence of all replicas does not show that the standby is dead.
func (f *family) isAlone(c *ruleContext) bool {
	return !f.hasLiveStandby(f.newest()) || !c.preview && !f.hasLiveStandby(c.now)
}

// awaitsElected reports whether the elected replica has not begun its next scrape, or has yet to
// deliver a part of it that is worth waiting for.
func (f *family) awaitsElected(alone bool) bool {
	begun := f.replica(f.elected).newest > f.storedTo
	return !begun || !alone && f.awaits(f.elected, f.storedTo+1)
}

// hasTimedOut reports whether s has been held for as long as possible. That is never the case in a
// preview, because part of a scrape would give the query wrong results.
func (c *ruleContext) hasTimedOut(s scrape) bool {
	return s.found && !c.preview && (c.full || c.now >= s.t+c.maxWait)
}

// standbyScrapes returns the best next scrape of a standby that may take over now, and the best one
// that is still waiting for samples. own is the next scrape of the elected replica.
func (f *family) standbyScrapes(own scrape, c *ruleContext) (ready, waiting scrape) {
	for i := range f.replicas {
		r := &f.replicas[i]
		if r.id == f.elected {
			continue
		}
		s := f.nextScrape(r)
		if !s.found || f.isOutranked(s, c) {
			continue
		}
		mustWait := !s.final || f.awaitsWholeScrape(s, c) || !c.full && f.awaitsGapFill(s, c)
		if mustWait {
			waiting = better(waiting, s)
		} else if f.mayTakeOver(r, s, own, c) {
			ready = better(ready, s)
		}
	}
	return ready, waiting
}

// mayTakeOver reports whether the standby r has a reason to take over with its final scrape s.
func (f *family) mayTakeOver(r *replica, s, own scrape, c *ruleContext) bool {
	electedHasStopped := c.overdue && (c.full || !f.isTakeoverPremature(s, c))
	resumesFamily := f.down && s.hasValues()
	return electedHasStopped || resumesFamily || own.final && f.improvesOn(r, s, own)
}

// isTakeoverPremature reports whether a standby must wait before it takes over with s, which leaves
// a gap. The standby has just returned, and its downtime has hidden the lag of the others.
func (f *family) isTakeoverPremature(s scrape, c *ruleContext) bool {
	// A query cannot wait, except that old results of rules are better than those after a restart.
	mayWait := !c.preview || c.ruleResults && f.isInLookback(c.now)
	return mayWait && f.knowsInterval() && f.leavesGap(s) && c.now < s.t+f.timeout()
}

// improvesOn reports whether the standby r, whose next scrape is s, is known to have better data
// than the elected replica's scrape own.
func (f *family) improvesOn(r *replica, s, own scrape) bool {
	if f.replacesPartial(s, own) || f.fillsGap(s, own) {
		return true
	}
	coversOwn := r.newest >= own.t && !isGap(own.t, s.t, f.interval())
	return coversOwn && f.qualityAt(r, own.t, own.t) > own.quality
}

// better returns the scrape with the higher quality, or else the one that is not partial, or else
// the older one, or else the one that continues a recorded series more closely.
func better(a, b scrape) scrape {
	var bWins bool
	switch {
	case !a.found:
		bWins = true
	case b.quality != a.quality:
		bWins = b.quality > a.quality
	case b.partial != a.partial:
		bWins = a.partial
	case b.t != a.t:
		bWins = b.t < a.t
	default:
		bWins = b.jump < a.jump
	}
	if bWins {
		return b
	}
	return a
}

// unconfirmedEnd returns an empty scrape that ends the family, if the elected replica is dead and a
// standby had marked all series as stale shortly before the last stored scrape.
func (f *family) unconfirmedEnd(c *ruleContext) scrape {
	if f.isAlive(f.replica(f.elected), f.livenessTime(c)) {
		return scrape{}
	}
	// The markers come just before the next scrape is due, in case it arrives after all.
	t := max(f.storedTo+max(int64(f.every)*9/10, 1), f.epochStart+1)
	for i := range f.replicas {
		end := scrape{t: t, by: f.replicas[i].id, quality: down, found: true, final: true}
		if f.hasEndedAll(end.by, t) && !f.isOutranked(end, c) {
			return end
		}
	}
	return scrape{}
}

// hasEndedAll reports whether a replica has just ended all the series that a scrape at t would
// continue, and there is at least one.
func (f *family) hasEndedAll(by Replica, t int64) (ended bool) {
	for _, m := range f.members {
		if m.isActive() && m.fallback == 0 && m.lastT < t {
			if !f.hasJustEnded(m, by) {
				return false
			}
			ended = true
		}
	}
	return ended
}

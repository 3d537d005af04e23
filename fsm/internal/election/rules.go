// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"slices"

	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/storage"
)

// moment holds the circumstances under which a family decides about its held samples.
type moment struct {
	now int64
	// takeover is the age of the stored scrapes at which a standby takes over.
	takeover int64
	// giveUp is the age at which a scrape is stored although it is incomplete or leaves a gap.
	giveUp   int64
	strict   bool // See Tracker.SetStrict.
	capacity int  // See family.capacity.
	// preview is true if the result is only shown to a query, which cannot wait.
	preview bool
	sentTo  int64 // See Selector.SentTo. Only set for a preview.
	// member has just received a sample from sender, and may now hold too many. It can be nil.
	member *Member
	sender pairs.Replica
}

func (f *family) momentAt(now int64, e *effects) moment {
	return moment{now: now, takeover: f.takeoverAge(), giveUp: f.interval() + holdDelay, strict: e.strict, capacity: f.capacity(e)}
}

// takeoverAge returns the age of the stored scrapes at which the elected replica has stopped. A
// replica that keeps delivering with a lag stays elected, because its data is as good as any.
func (f *family) takeoverAge() int64 {
	if r := f.replica(f.elected); r != nil {
		return f.patience() + int64(r.lag)
	}
	return f.patience()
}

// observe processes a sample of a member.
func (f *family) observe(m *Member, h heldSample, clock int64, e *effects) Verdict {
	f.hear(&h, clock, e)
	return f.observeHeard(m, h, e)
}

// observeHeard is the rest of observe after hear.
func (f *family) observeHeard(m *Member, h heldSample, e *effects) Verdict {
	if m.lastT < f.to {
		f.storeOwed(m, h.t, e)
	}
	if f.suspect && h.by != f.elected && !h.stale && h.t+f.patience() > f.to {
		f.review(m, &h, e)
	}
	if h.by == f.elected && !h.stale {
		m.guest = 0 // The series was only late, and must come from the same replica as the others.
	}
	verdict := Standby
	switch {
	case h.by == m.guest && h.by != f.elected && h.t > m.lastT:
		m.store(h, e)
	case h.t <= max(f.to, m.lastT) || h.by == f.elected && h.t <= f.cut:
		verdict = f.observeLate(m, h, e)
	default:
		m.hold(h, e)
	}
	at := f.momentAt(f.newest(), e)
	at.member, at.sender = m, h.by
	f.advance(&at, e)
	if len(m.held) > at.capacity && m.count(h.by, storage.NoTime) > at.capacity {
		if f.adopt(m, f.to, e); m.count(h.by, storage.NoTime) > at.capacity {
			m.discard(h.by, m.first(h.by, storage.NoTime).t, e)
		}
	}
	if verdict == Standby && h.by == f.elected && h.t > max(f.to, f.cut) {
		return Deferred
	}
	return verdict
}

// review compares a collapsed recorded value with the first recent sample of another replica. After
// an outage of the cluster, a healthy replica looks dead until it delivers its backlog. One with an
// empty disk that took over meanwhile must not stay elected.
func (f *family) review(m *Member, h *heldSample, e *effects) {
	switch {
	case isGap(f.to, h.t, f.interval()): // The replica was away, and not just late.
		f.suspect = false
	case h.v > m.lastV:
		f.elect(h.by, max(f.to, f.cut), e)
	case h.v != m.lastV || len(f.members) == 1: // An empty bucket says nothing about the others.
		f.suspect = false
	}
}

// observeLate processes a sample for a time that the family has already decided.
func (f *family) observeLate(m *Member, h heldSample, e *effects) Verdict {
	if f.ownerAt(h.t) == h.by {
		switch {
		case h.t > m.lastT: // It came through a slower queue than the rest of its scrape.
			m.store(h, e)
			m.trust, m.guest = min(m.trust+1, 1), 0
			f.down = f.down && (h.quality == lost || h.t < f.to)
			return Standby
		case h.t <= f.cut: // A past term, even if its replica has been elected again.
			return Backfill
		case m.guest == 0 && (m.by == 0 || m.by == h.by):
			return Admit
		}
	} else if f.hasEnded() && h.t == f.to && h.t > m.lastT && m.by == 0 && h.quality == sound {
		// The markers have ended other series, as when an alert starts to fire.
		f.elect(h.by, max(f.to, f.cut), e)
		m.store(h, e)
		m.trust, f.down = min(m.trust+1, 1), false
		return Standby
	}
	m.hold(h, e)
	// Until the interval is known, a sample near the stored ones is taken for a copy. The rest of its
	// scrape must then not fill a gap either.
	if e.strict && f.every == 0 && len(f.members) > 1 && h.t > f.since-lookback/2 {
		f.since = min(f.since, h.t)
	}
	if h.t >= f.since {
		return Standby
	}
	return FillGap
}

// advance stores all scrapes that can be decided.
func (f *family) advance(at *moment, e *effects) {
	for {
		s, giveUp := f.choose(at)
		if !s.found {
			return
		}
		f.commit(s, giveUp, e)
	}
}

// choose returns the scrape to store next, if any, and whether waiting for the rest of it has
// failed. The first rule that matches applies.
func (f *family) choose(at *moment) (_ scrape, giveUp bool) {
	full := at.member != nil && len(at.member.held) > at.capacity && at.member.count(at.sender, f.floor(f.replica(at.sender))) > at.capacity
	overdue := full || at.now >= f.to+at.takeover
	// Silence of all replicas does not show that the partner is dead.
	alone := !f.hasPartner(f.newest()) || !at.preview && !f.hasPartner(at.now)
	if !overdue && !f.down && (f.replica(f.elected).newest <= f.to || !alone && f.awaits(f.elected, f.to+1)) {
		return scrape{}, false // The usual cases, decided without looking at every member.
	}

	// 1. A complete scrape of the elected replica, unless another replica may have a better one.
	own := f.nextScrape(f.replica(f.elected))
	outranked := own.found && f.isOutranked(own, at)
	usable := own.found && !outranked && !f.awaitsFiller(own, at) && !f.awaitsIntact(own, at)
	if usable && own.complete {
		return own, false
	}
	if full {
		if s := f.onlyFiller(f.replica(at.sender), at); s.found {
			return s, false
		}
	}

	// 2. A complete scrape of a standby that has a reason to take over.
	var best, partial scrape
	for i := range f.replicas {
		r := &f.replicas[i]
		if r.id == f.elected {
			continue
		}
		switch s := f.nextScrape(r); {
		case !s.found || f.isOutranked(s, at):
		case !s.complete, f.awaitsIntact(s, at), !full && f.awaitsFiller(s, at):
			partial = better(partial, s)
		case overdue && (full || !f.isEarly(s, at)), f.down && s.quality > lost, own.complete && f.improvesOn(r, s, own):
			best = better(best, s)
		}
	}
	// A query is not shown part of a scrape, because that gives wrong results.
	expired := func(s scrape) bool { return s.found && !at.preview && (full || at.now >= s.t+at.giveUp) }
	switch {
	case best.found:
		return best, false
	// 3. Any scrape of a sender without a partner, because nothing could replace it.
	case usable && alone:
		return own, false
	// 4. Any scrape that has waited too long. A doubtful one without a gap rarely comes from a
	// restart, and dropping it would leave a gap that the lagging standby is too late to fill.
	case own.found && (!outranked || full && own.quality == doubtful && !f.leavesGap(own)) && (expired(own) || expired(partial)):
		return own, true
	case overdue && expired(partial):
		return partial, true
	// 5. The end of the family, if the elected replica died before it could confirm it.
	case overdue && own.quality == lost && partial.quality == lost: // Also if there are none.
		return f.unconfirmedEnd(at), false
	}
	return scrape{}, false
}

// onlyFiller returns the next scrape of r if other replicas have scrapes too, but each would skip
// that one and leave a gap. The queues of r then deliver a backlog at different speeds. If the
// scrape is stored now, the slower queues complete it. After a takeover, they would fill the gap
// for their own series only. A short gap is not filled at all, and so is not worth the risk that a
// queue has hung and never delivers its part.
func (f *family) onlyFiller(r *replica, at *moment) (found scrape) {
	s := f.nextScrape(r)
	for i := range f.replicas {
		if other := f.nextScrape(&f.replicas[i]); other.found && other.by != r.id {
			if !f.fillsGap(s, other) || at.strict && !s.complete && other.complete && other.t <= f.to+f.patience() {
				return scrape{}
			}
			found = s
		}
	}
	return found
}

// isEarly reports whether a standby must wait before it takes over with s, which leaves a gap. The
// standby has just returned, and while it was away nothing showed how far the others lag.
func (f *family) isEarly(s scrape, at *moment) bool {
	// A query cannot wait, except that old results of rules are better than those after a restart.
	mayWait := !at.preview || f.aligned && at.now < f.to+lookback-1
	return mayWait && f.every > 0 && f.leavesGap(s) && at.now < s.t+f.patience()
}

// awaitsIntact reports whether x is torn, and another replica has or may yet have a scrape that is
// not.
func (f *family) awaitsIntact(x scrape, at *moment) bool {
	return x.torn && slices.ContainsFunc(f.replicas, func(r replica) bool {
		s := f.nextScrape(&r)
		return r.id != x.by && (s.complete && f.replacesTorn(s, x) && (s.quality >= x.quality || !f.isOutranked(s, at)) || !s.complete && f.isAlive(&r, at.now))
	})
}

// replacesTorn reports whether s is intact and should be stored instead of the torn scrape x. That
// includes the loss of the target at about the same time, because queries would otherwise read x
// for the whole lookback.
func (f *family) replacesTorn(s, x scrape) bool {
	return x.torn && !s.torn && (s.quality >= x.quality || s.quality == lost && !isGap(min(s.t, x.t), max(s.t, x.t), f.interval()))
}

// better returns the scrape with the higher quality, or else the intact one, or else the older one,
// or else the one that continues a recorded series more closely.
func better(a, b scrape) scrape {
	wins := b.jump < a.jump
	switch {
	case !a.found:
		wins = true
	case b.quality != a.quality:
		wins = b.quality > a.quality
	case b.torn != a.torn:
		wins = a.torn
	case b.t != a.t:
		wins = b.t < a.t
	}
	if wins {
		return b
	}
	return a
}

func (f *family) hasPartner(now int64) bool {
	for i := range f.replicas {
		if r := &f.replicas[i]; r.id != f.elected && f.isAlive(r, now) {
			return true
		}
	}
	return false
}

// qualityAt returns the quality of a replica's first scrape from t on. If that has not arrived, it
// is assumed to equal the replica's newest one, as long as the replica is alive.
func (f *family) qualityAt(r *replica, t, now int64) quality {
	switch {
	case r.newest >= t:
		// A much later scrape says nothing about t, because the target may have been down meanwhile.
		reach := f.interval() * 3 / 2
		if f.down && !f.hasEnded() { // The stored up is 0, so another 0 changes no result.
			reach = f.interval()
		}
		switch s := f.scrapeAfter(r.id, t-1); {
		case s.t <= t+reach+jitter:
			return s.quality
		case f.isAlive(r, now) && f.owesPending(r.id, t):
			return doubtful
		}
	case !f.isAlive(r, now):
	case r.quality == lost && f.mayFire(r.id):
		return doubtful
	default:
		return r.quality
	}
	return lost
}

// owesPending reports whether a replica has yet to deliver the pending state of an alert at t. The
// firing state can overtake it in another queue.
func (f *family) owesPending(by pairs.Replica, t int64) bool {
	return slices.ContainsFunc(f.members, func(m *Member) bool {
		h := m.newest(by)
		return m.kind == pendingKind && h != nil && !h.stale && h.t < t && t < h.t+f.patience()
	})
}

// mayFire reports whether a replica has ended the pending state of an alert, and has yet to deliver
// the firing state that another replica has.
func (f *family) mayFire(by pairs.Replica) bool {
	return slices.ContainsFunc(f.members, func(m *Member) bool { return m.kind == pendingKind && m.endedBy(by) }) &&
		slices.ContainsFunc(f.members, func(m *Member) bool { return m.kind != pendingKind && m.by != 0 && !f.hasJustEnded(m, by) })
}

// isOutranked reports whether another replica has, or is expected to have, a better scrape than s.
func (f *family) isOutranked(s scrape, at *moment) bool {
	if s.quality == sound || f.isLastResort(s, at) {
		return false
	}
	now := f.deliveredTo(at)
	switch { // Old results are better than those after a restart.
	case s.quality != doubtful:
	case at.preview && at.now < f.to+lookback-1:
		now = max(f.newest()-f.unseenLag(at), at.now-f.patience())
	case at.strict:
		now -= f.unseenLag(at)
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
func (f *family) isLastResort(s scrape, at *moment) bool {
	return at.preview && f.members[0].kind == upKind && at.now >= f.to+lookback-1 &&
		!slices.ContainsFunc(f.replicas, func(r replica) bool { return r.newest > f.to && r.quality > s.quality })
}

// unseenLag is how much more a replica may lag than the family has observed. A lag shows only
// against newer samples, which a restarted replica did not send while it was away. The result
// leaves room to hold that replica's samples meanwhile.
func (f *family) unseenLag(at *moment) int64 {
	return min(f.patience(), longestHold(f.interval(), at.capacity)-f.patience())
}

// deliveredTo returns the time against which a replica is judged dead if that removes good data from
// a result. The time of a query is ahead by the lag that all replicas have in common, which must not
// make the healthy ones look dead. at.sentTo shows how large that lag can be.
func (f *family) deliveredTo(at *moment) int64 {
	if at.preview && at.now < f.to+lookback-1 {
		return max(f.newest(), at.now-f.patience(), min(at.sentTo, at.now))
	}
	return at.now
}

// fillsGap reports whether s lies in a gap that own would leave. A worse scrape only counts
// if own is too much later to contradict it.
func (f *family) fillsGap(s, own scrape) bool {
	return s.found && f.every > 0 && !f.hasEnded() && f.leavesGap(own) && s.t <= f.fillerLimit(own) &&
		(s.quality >= own.quality || s.quality == lost && (own.t > s.t+f.patience() || isGap(s.t, own.t, f.interval()) && f.sawTargetFail(s.by)))
}

// sawTargetFail reports whether a replica's up has fallen to 0 since the last stored scrape.
// That indicates an outage, unlike the zeros of a replica that never reaches the target.
func (f *family) sawTargetFail(by pairs.Replica) bool {
	m := f.members[0]
	return m.kind == upKind && slices.ContainsFunc(m.held, func(h heldSample) bool {
		return h.by == by && h.t > f.to && h.fell && h.quality == lost
	})
}

func (f *family) fillerLimit(own scrape) int64 {
	if f.aligned {
		return own.t - 1
	}
	return own.t - int64(f.every)/2
}

// awaitsFiller reports whether own leaves a gap that a standby other than its sender has filled or
// may yet fill. The gap usually means that the sender has restarted.
func (f *family) awaitsFiller(own scrape, at *moment) bool {
	if f.every == 0 || f.hasEnded() || !f.leavesGap(own) {
		return false
	}
	for i := range f.replicas {
		r := &f.replicas[i]
		if r.id == f.elected || r.id == own.by {
			continue
		}
		mayDeliver := !at.preview && f.isAlive(r, at.now)
		if s := f.nextScrape(r); f.fillsGap(s, own) && (s.complete || mayDeliver) ||
			mayDeliver && !s.found && r.quality >= own.quality && r.newest < own.t {
			return true
		}
	}
	return false
}

// improvesOn reports whether the standby r, whose next scrape is s, is known to have better data
// than the elected replica's scrape own.
func (f *family) improvesOn(r *replica, s, own scrape) bool {
	return f.replacesTorn(s, own) || f.fillsGap(s, own) ||
		r.newest >= own.t && !isGap(own.t, s.t, f.interval()) && f.qualityAt(r, own.t, own.t) > own.quality
}

// unconfirmedEnd returns an empty scrape that ends the family, if the elected replica is dead and a
// standby had marked all series as stale shortly before the last stored scrape.
func (f *family) unconfirmedEnd(at *moment) scrape {
	if f.isAlive(f.replica(f.elected), f.deliveredTo(at)) {
		return scrape{}
	}
	// The markers come just before the next scrape is due, in case it arrives after all.
	t := max(f.to+max(int64(f.every)*9/10, 1), f.cut+1)
	for i := range f.replicas {
		r, ended, open := &f.replicas[i], false, false
		for _, m := range f.members {
			if m.by != 0 && m.guest == 0 && m.lastT < t {
				marked := f.hasJustEnded(m, r.id)
				ended, open = ended || marked, open || !marked
			}
		}
		if s := (scrape{t: t, by: r.id, found: true, complete: true}); ended && !open && !f.isOutranked(s, at) {
			return s
		}
	}
	return scrape{}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// schedule decides when this node scrapes its targets. Each target has a goroutine, which starts at
// most one scrape per interval, and only once it has acquired the target (takeover.go). The intervals
// follow the wall clock, so they are the same on all nodes. Safe for concurrent use.
type schedule struct {
	*Scraper
	workers     sync.WaitGroup
	ask         chan struct{}       // Signals that asking is not empty.
	scrapes     appender.WorkerPool // The garbage collector would shrink the stack of a target before each scrape.
	lateScrapes lateScrapes

	waiting       atomic.Int64 // The targets that wait for their turn. See turns.go.
	lastBusy      atomic.Int64 // When first scrapes last waited or were slow, in Unix milliseconds.
	loggedWaiting bool         // Only used by reportWaiting.

	mu     sync.Mutex // Protects the fields below, and those of the targets.
	byKey  map[uint64]*scheduledTarget
	asking map[*scheduledTarget]bool // The targets for the next request to the peers.
}

// scheduledTarget is a target that this node scrapes, or did within the last two intervals.
type scheduledTarget struct {
	key  uint64 // The same on all nodes.
	id   targetID
	wake chan struct{}

	loop     *loop          // Nil if the target has left this node.
	assigned assignedTarget // As of the last inventory that had the target.
	since    time.Time      // When the target came to this node.
	until    time.Time      // When it last left.
	former   *scrape.Target // What it was until then. Only set if loop is nil.
	forgetAt time.Time      // Only set if loop is nil.

	// These describe what the API lists of the target since it came to this node.
	shownAt   time.Time // When it got the health of an earlier scrape.
	scrapedAt time.Time // When this node finished its first scrape.
	recalled  bool      // Whether showStoredScrape has been tried.

	epoch   uint64    // The epoch in which this node acquired the target, or 0.
	nextAsk time.Time // When to ask the peers again.
	done    time.Time // The start of the latest interval that needs no further request.
	// attempted is the latest interval in which a peer, which may be gone by now, began a scrape.
	attempted time.Time
	// yielded is true if a peer may have acquired the target since this node last asked.
	yielded bool
	missed  *missedScrape
	last    lastScrape // Of this node's latest scrape.

	waitingSince   time.Time          // Zero unless the latest scrape waits for its turn, or got none.
	largeTurnSince time.Time          // Zero unless the running scrape is large and has had a turn.
	cancelWait     context.CancelFunc // May be nil.
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// update replaces the targets of some jobs, and schedules the loops of all jobs. s.poolsMu must be held.
func (s *schedule) update(targetsByJob map[string][]*target) {
	loops := s.pools.sync(targetsByJob)
	slices.SortFunc(loops, func(a, b *loop) int { return cmp.Compare(a.identity, b.identity) })
	byKey := make(map[uint64]*loop, len(loops))
	for _, l := range loops {
		key := l.id.key()
		for byKey[key] != nil { // Targets can differ in nothing but their interval or timeout.
			key++
		}
		byKey[key] = l
	}

	inv := s.inventory.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, l := range byKey {
		if s.byKey[key] == nil {
			t := &scheduledTarget{key: key, id: l.id, wake: make(chan struct{}, 1)}
			s.byKey[key] = t
			s.workers.Go(func() { s.run(t) })
		}
	}
	for key, t := range s.byKey {
		t.setLoop(byKey[key], inv)
	}
}

func (t *scheduledTarget) setLoop(l *loop, inv *inventory) {
	if l != nil && inv.targets[l.id].target != nil {
		t.assigned = inv.targets[l.id]
	}
	switch now := time.Now(); {
	case l == t.loop:
		return
	case l == nil:
		t.epoch, t.missed, t.forgetAt = 0, nil, now.Add(max(2*t.loop.Interval, listOverlap))
		t.until, t.former = now, t.loop.Target
	case t.loop == nil:
		t.since, t.nextAsk, t.yielded, t.former = now, now, true, nil
		t.shownAt, t.scrapedAt, t.recalled = time.Time{}, time.Time{}, false
	case l.Interval != t.loop.Interval || l.Offset != t.loop.Offset:
		t.done = l.due(now) // As in Prometheus, a new schedule begins with its next interval.
	}
	if t.cancelWait != nil {
		t.cancelWait()
	}
	t.loop, t.waitingSince = l, time.Time{}
	signal(t.wake)
}

// run scrapes t until it is forgotten or the scraper stops.
func (s *schedule) run(t *scheduledTarget) {
	var current *loop
	timer := time.NewTimer(0)
	defer timer.Stop()
	for s.ctx.Err() == nil {
		next := s.next(t)
		if current != nil && current != next.loop {
			s.retire(current, next.loop)
		}
		current = next.loop
		switch {
		case next.scrape != nil:
			done := make(chan struct{})
			s.scrapes.Go(next.scrape.run, done)
			<-done
		case next.missed != nil:
			s.awaitLateScrape(t, current, next.missed)
		case next.recall:
			s.showStoredScrape(t, current)
		case next.forget:
			return
		default:
			timer.Reset(next.wait)
			select {
			case <-s.ctx.Done():
			case <-t.wake:
			case <-timer.C:
			}
		}
	}
}

// step is what the goroutine of a target does next. Apart from loop, one field is set.
type step struct {
	loop   *loop
	scrape *attempt
	missed *missedScrape
	recall bool
	forget bool
	wait   time.Duration
}

// next returns the next step for t. A scrape counts as running from then on, so that no peer can
// find the interval free between the decision and the request.
func (s *schedule) next(t *scheduledTarget) step {
	own := s.standing.get()
	s.mu.Lock()
	defer s.mu.Unlock()
	l, now := t.loop, time.Now()
	if l == nil {
		if now.Before(t.forgetAt) {
			return step{wait: t.forgetAt.Sub(now)}
		}
		delete(s.byKey, t.key)
		return step{forget: true}
	}

	due := l.due(now)
	untilNext := due.Add(l.Interval).Sub(now)
	isLate := t.missed != nil && t.missed.due.Equal(due)
	switch {
	case s.ctx.Err() != nil:
		return step{loop: l}
	case t.epoch != own.epoch:
		if !now.Before(t.nextAsk) {
			t.nextAsk = now.Add(min(timeutil.Until(takeoverPollInterval), untilNext))
			s.asking[t] = true
			signal(s.ask)
		}
		return step{loop: l, wait: t.nextAsk.Sub(now)}
	case l.isSameInterval(t.done, due): // Any other interval is due, even if the clock was set back.
		if !t.recalled && !own.Independent { // An island judges its fitness by its own scrapes.
			t.recalled = true
			return step{loop: l, recall: true}
		}
		return step{loop: l, wait: untilNext}
	case isLate && !t.missed.hasTurn:
		return step{loop: l, missed: t.missed}
	}
	t.done, t.missed = due, nil
	t.last = lastScrape{Due: due, State: protocol.ScrapeRunning, onIsland: own.IsIsland}
	return step{loop: l, scrape: &attempt{
		scraper: s.Scraper, scheduled: t, assigned: t.assigned, loop: l,
		due: due, start: now, epoch: own.epoch, isLate: isLate,
	}}
}

// finish records the outcome of a scrape, for the next owner of its target.
func (s *schedule) finish(a *attempt, state protocol.ScrapeOutcome) {
	if a.isLate && state != protocol.ScrapeStored {
		s.lateScrapeFailed(a.loop, "its samples were not committed")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	t := a.scheduled
	t.largeTurnSince = time.Time{}
	if !a.turn.discarded {
		t.scrapedAt = cmp.Or(t.scrapedAt, time.Now())
	}
	if !a.turn.discarded && t.last.Due.Equal(a.due) {
		t.waitingSince = time.Time{} // The target may have failed since it got no turn.
	}
	if !t.last.Due.Equal(a.due) {
		return
	}
	t.last.State, t.last.Report = state, a.report
	// A late scrape is not repeated, so that it cannot feed an overload.
	if state == protocol.ScrapeInterrupted && !a.isLate && t.done.Equal(a.due) {
		t.epoch, t.done = 0, time.Time{}
		signal(t.wake)
	}
}

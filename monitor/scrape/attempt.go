// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// timerPrecision is how late Go's timers fire on an idle machine.
	timerPrecision = time.Millisecond
	// maxContactAge is how long a node may have heard from no leader before it may be cut off.
	maxContactAge = 2 * time.Second
)

// attempt is a single scrape of a target. It decides whether a failure is stored.
type attempt struct {
	scraper   *Scraper
	scheduled *scheduledTarget
	assigned  assignedTarget
	loop      *loop
	due       time.Time // The start of its interval.
	start     time.Time
	epoch     uint64 // See standing.
	isLate    bool

	// These fields are set before the request.
	at        time.Time // The timestamp of its samples.
	timeout   time.Duration
	isTrial   bool // See reachability.go.
	mayExtend bool // See extendTimeout.

	meter   meter
	turn    attemptTurn
	untrack func() // Ends the tracking for crash-loop protection. May be nil.

	extended atomic.Bool // Set by extendTimeout.

	// These fields are set by conclude.
	concluded bool
	err       error
	report    protocol.ScrapeReport
	declined  bool // Whether the failure moves the target.
}

// run returns once the scrape is committed or waits in the commit queue.
func (a *attempt) run() {
	s, l := a.scraper, a.loop
	l.cache.mu.Lock()
	defer l.cache.mu.Unlock()
	if !a.awaitLog() {
		s.schedule.finish(a, protocol.ScrapeDropped)
		return
	}
	a.at, a.timeout = a.start.Round(0), l.Timeout
	// As in Prometheus, because regular timestamps compress much better.
	tolerance := min(l.Interval/100, scrape.ScrapeTimestampTolerance) + timerPrecision
	if scrape.AlignScrapeTimestamps && a.at.Sub(a.due) <= tolerance {
		a.at = a.due
	}
	if a.assigned.isOnOtherMachine() {
		a.isLate = false
		s.reportMachine(a)
		return
	}
	if a.isLate {
		s.schedule.lateScrapes.started.Inc()
	}
	if a.assigned.target != nil && s.reachability.isOnTrial(a.assigned.key) && s.inventory.Load().HasAblePeer(a.assigned.key) {
		a.isTrial, a.timeout = true, trialTimeout(l, s.lastDuration(l, a.start))
	}
	knownToBeFast := l.Target.Health() == scrape.HealthGood && !l.isSlow(l.Target.LastScrapeDuration())
	a.mayExtend = !a.isTrial && !knownToBeFast
	a.turn.coldCache = l.cache.Lines() < emptyCacheLines
	if s.beforeScrape != nil {
		s.beforeScrape(l.id.job)
	}
	a.scrape()
	if !a.concluded {
		a.endTurn()
		s.schedule.finish(a, protocol.ScrapeDropped)
	}
	if a.declined && l.Interval >= minMoveInterval {
		// After a timeout, the next scrape may be due already. It belongs to the next owner.
		s.wakeUp()
		timeutil.Sleep(s.ctx, memberPollInterval)
	}
}

// extendTimeout reports whether the scrape gets its timeout once more, because an island or a failed
// node may have sent a request too. A slow target that serves one request at a time would otherwise
// look down. That is decided when the timeout expires, because a node that is cut off starts to scrape
// all targets before its peers know of the fault.
func (a *attempt) extendTimeout() bool {
	s, l := a.scraper, a.loop
	contested := a.start.Sub(s.standing.get().lastContested) < 2*l.Timeout
	if (a.isLate || contested) && s.isUpAndSlow(l, a.start) {
		a.extended.Store(true)
	}
	return a.extended.Load()
}

// isUpAndSlow describes the last scrape of a target by any node. More time for a target that is down
// could resolve its alert.
func (s *Scraper) isUpAndSlow(l *loop, now time.Time) bool {
	if l.Target.Health() == scrape.HealthGood {
		return l.isSlow(l.Target.LastScrapeDuration())
	}
	up, _ := s.lastValue(reportLabels(l.Target, "up"), now.Add(-recentIntervals*l.Interval))
	return up == 1 && l.isSlow(s.lastDuration(l, now))
}

// isSlow reports whether the requests of three nodes, one after another, would exceed the timeout.
func (l *loop) isSlow(took time.Duration) bool { return took >= l.Timeout/3 }

// conclude takes the result of the request, just before the commit.
func (a *attempt) conclude() {
	s, t := a.scraper, a.loop.Target
	a.concluded, a.err = true, t.LastError()
	if a.extended.Load() {
		a.timeout *= 2
	}
	a.report = protocol.ScrapeReport{At: a.at, Duration: t.LastScrapeDuration()}
	if a.err != nil {
		a.report.Error = fmt.Sprintf("%.1000s", a.err)
	}
	if a.assigned.target == nil {
		return
	}
	if !mayDependOnNode(a.err) {
		s.reachability.recordReached(a.assigned.target, a.start)
		return
	}
	own, inv := s.standing.get(), s.inventory.Load()
	// Requests for an OAuth 2.0 token ignore the timeout.
	noticedLate := a.report.Duration > a.timeout+maxTimerLag && a.assigned.job.HTTPClientConfig.OAuth2 == nil
	overloaded := errors.Is(a.err, context.DeadlineExceeded) && (noticedLate || own.lastLag.After(a.start))
	canMove := inv.movable[a.assigned.key] != nil && len(inv.Members) > 1 && !own.Independent
	if a.isTrial || canMove && !overloaded && own.epoch == a.epoch {
		a.declined = s.reachability.recordFailure(a)
	}
}

// verdict returns protocol.ScrapeStored if the scrape is to be committed. A failure is not if it
// says nothing about the target, because it would fire and resolve alerts.
func (a *attempt) verdict(ctx context.Context) protocol.ScrapeOutcome {
	s := a.scraper
	switch {
	case a.report.Duration > a.timeout && s.standing.get().lastPause.After(a.start):
		return protocol.ScrapeInterrupted // Even a success, because the pause has suspended the timeout.
	case a.err == nil:
		return protocol.ScrapeStored
	case errors.Is(a.err, context.Canceled) && a.loop.pool.ctx.Err() != nil:
		return protocol.ScrapeInterrupted
	case a.isLate && errors.Is(a.err, errLowMemory):
		return protocol.ScrapeDropped
	case !mayDependOnNode(a.err):
		return protocol.ScrapeStored
	case a.isTrial:
		return protocol.ScrapeDropped
	case s.inventory.Load().targets[a.loop.id].target == nil:
		// Prometheus would no longer have scraped a target that its discovery has dropped.
		return protocol.ScrapeDropped
	}
	s.awaitContact(ctx)
	if s.standing.get().epoch != a.epoch {
		return protocol.ScrapeInterrupted
	}
	return protocol.ScrapeStored
}

// awaitContact waits until a node that has lost its leader or its quorum knows whether it was cut off,
// or is an island. A commit could not succeed any sooner, but its entry could stay in the log, and
// later displace the successful scrape of another node.
func (s *Scraper) awaitContact(ctx context.Context) {
	var settled time.Time
	for start := time.Now(); time.Since(start) < s.maxStall; timeutil.Sleep(ctx, settleTime/10) {
		own := s.standing.get()
		if own.Independent || time.Since(s.cluster.Roster.LastLeaderContact()) > maxContactAge {
			settled = time.Now().Add(settleTime)
		}
		if time.Now().After(settled) || own.IsIsland || ctx.Err() != nil || s.ctx.Err() != nil {
			return
		}
	}
}

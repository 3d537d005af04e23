// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// The nodes learn of a new assignment at different times, and a scrape can be in flight for most of
// its interval. A new owner therefore asks its peers before it acquires a target. It waits while one
// of them still scrapes the target, and runs a late scrape if none has in the current interval.

const (
	takeoverPollInterval = 250 * time.Millisecond
	// takeoverTimeout is the most that a silent peer can delay a scrape.
	takeoverTimeout = time.Second
)

// lastScrape describes the latest scrape of a target.
type lastScrape struct {
	protocol.ScrapeStatus
	onIsland bool // Whether this node began the scrape in island mode.
}

// answer serves protocol.ScrapeTakeoverCall.
func (s *schedule) answer(q protocol.TakeoverQuery) protocol.TakeoverReport {
	own := s.standing.get()
	unreliable := own.Independent || !own.IsMember && s.cannotCommit()
	// Of two nodes that ask each other at once, one must go first.
	goesFirst := own.IsMember && s.cluster.Roster.ID() < q.Node
	yields := !own.Independent && q.Node < s.cluster.Roster.ID()
	report := protocol.TakeoverReport{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range q.Keys {
		t := s.byKey[key]
		if t == nil || t.assigned.isOnOtherMachine() {
			continue
		}
		status := t.last
		status.Holds = t.loop != nil && (t.epoch == own.epoch || goesFirst) && !unreliable && s.ctx.Err() == nil
		// An island that hears from a majority is about to rejoin, and merges its scrape. One that only
		// answers it may stay an island for long, and the majority's rules need the samples now.
		willMerge := status.onIsland && !own.Isolated
		switch {
		case willMerge:
		case status.State == protocol.ScrapeRunning && unreliable:
			status.State = protocol.ScrapeInterrupted
		case status.State == protocol.ScrapeStored && status.onIsland:
			status.State = protocol.ScrapeDropped
		}
		t.yielded = t.yielded || yields && !status.Holds
		report[key] = status.ScrapeStatus
	}
	return report
}

// runTakeovers asks the peers about the targets in s.asking, until the scraper stops.
func (s *schedule) runTakeovers() {
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-s.ask:
		}
		timeutil.Sleep(s.ctx, settleTime-time.Since(s.standing.get().lastPause))
		poll := takeoverPoll{standing: s.standing.get()}
		s.mu.Lock()
		targets := slices.Collect(maps.Keys(s.asking))
		s.asking = map[*scheduledTarget]bool{}
		for _, t := range targets {
			t.yielded = false
		}
		s.mu.Unlock()
		if len(targets) > 0 && !poll.Independent {
			poll.reports, poll.incomplete = s.askPeers(targets)
		}
		for _, t := range targets {
			s.acquire(t, poll)
		}
	}
}

// takeoverPoll holds the responses to one protocol.TakeoverQuery.
type takeoverPoll struct {
	standing
	reports []protocol.TakeoverReport
	// incomplete is true if a scraping node has not responded.
	incomplete bool
}

func (s *schedule) askPeers(targets []*scheduledTarget) (reports []protocol.TakeoverReport, incomplete bool) {
	q := protocol.TakeoverQuery{Node: s.cluster.Roster.ID()}
	for _, t := range targets {
		q.Keys = append(q.Keys, t.key)
	}
	ctx, cancel := context.WithTimeout(s.ctx, takeoverTimeout)
	defer cancel()
	peers := slices.DeleteFunc(s.cluster.Roster.Members(), func(m cluster.Member) bool { return m.ID == q.Node })
	reports, errs := make([]protocol.TakeoverReport, len(peers)), make([]error, len(peers))
	var requests sync.WaitGroup
	for i, m := range peers {
		silent := m.Stale && m.Relay == ""
		if !silent {
			requests.Go(func() { reports[i], errs[i] = callPeer(ctx, s.peers, m, protocol.ScrapeTakeoverCall, q) })
		}
	}
	requests.Wait()
	for i, m := range peers {
		isMember := s.assignState.Load().Set.Has(m.ID)
		incomplete = incomplete || reports[i] == nil && isMember
		if isMember && protocol.ScrapeStateAttr.Get(m).Reported() {
			s.peers.reportFailure(s.ctx, "Cannot ask another node for its last scrapes; a target may miss or repeat one", m, errs[i])
		}
	}
	return reports, incomplete
}

// peerScrapes summarizes what the peers have reported about a target.
type peerScrapes struct {
	busy       bool                  // A peer holds the target, or is scraping it.
	handedOver bool                  // A former owner is alive, and has left no request behind.
	attempted  bool                  // A peer has begun a scrape in the current interval.
	stored     protocol.ScrapeStatus // The latest scrape that a peer has stored.
}

func (p takeoverPoll) summarize(key uint64, l *loop, due time.Time) (out peerScrapes) {
	var interrupted bool
	for _, report := range p.reports {
		status := report[key]
		recent := status.Due.After(due.Add(-l.Interval * 3 / 2)) // A late scrape can outlast its interval.
		out.busy = out.busy || status.Holds || recent && status.State == protocol.ScrapeRunning
		out.handedOver = out.handedOver || recent
		out.attempted = out.attempted || l.isSameInterval(status.Due, due)
		interrupted = interrupted || recent && status.State == protocol.ScrapeInterrupted
		if status.State == protocol.ScrapeStored && status.Due.After(out.stored.Due) {
			out.stored = status
		}
	}
	out.handedOver = out.handedOver && !interrupted
	return out
}

// acquire lets this node scrape t, unless a peer is busy with it.
func (s *schedule) acquire(t *scheduledTarget, poll takeoverPoll) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := t.loop
	if l == nil || t.epoch == poll.epoch || t.yielded {
		return
	}
	due := l.due(time.Now())
	peers := poll.summarize(t.key, l, due)
	if peers.stored.Due.After(t.last.Due) {
		t.last = lastScrape{ScrapeStatus: peers.stored}
	}
	if t.last.State == protocol.ScrapeStored {
		t.show(t.last.Report, l)
	}
	if peers.attempted {
		t.attempted = due
	}
	if peers.busy {
		return
	}
	t.epoch, t.missed = poll.epoch, nil
	signal(t.wake)
	ownedWhenDue := !due.Before(t.since) && !due.Before(poll.epochStart)
	switch {
	case l.isSameInterval(peers.stored.Due, due), poll.incomplete && !ownedWhenDue:
		t.done = due
	case !ownedWhenDue || time.Since(due) > takeoverPollInterval:
		knownWhenDue := t.assigned.reachable && t.assigned.reachableSince.Before(due) || t.attempted.Equal(due)
		t.missed = &missedScrape{due: due, knownWhenDue: knownWhenDue, mayBeRunning: !peers.handedOver}
	}
}

// storedFailure stands for the error of a stored scrape, of which only the value of up is known.
const storedFailure = "the last scrape failed before the target came to this node; the next scrape shows the cause"

// showStoredScrape sets the health of a target whose former owner is gone, from its last samples.
func (s *schedule) showStoredScrape(t *scheduledTarget, l *loop) {
	if l.Target.Health() != scrape.HealthUnknown {
		return
	}
	now := time.Now()
	after := now.Add(-recentIntervals * l.Interval)
	if !s.records.ScrapedSince(l.slot(after)) { // This is cheaper than a query, and most are new.
		return
	}
	at, up, found := s.lastSample(reportLabels(l.Target, "up"), after)
	if !found {
		return
	}
	report := protocol.ScrapeReport{At: time.UnixMilli(at), Duration: s.lastDuration(l, now)}
	if up == 0 {
		report.Error = storedFailure
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	t.show(report, l)
}

// show sets the health of a target that this node has not scraped since. schedule.mu must be held.
func (t *scheduledTarget) show(r protocol.ScrapeReport, l *loop) {
	if !r.At.After(l.Target.LastScrape()) {
		return
	}
	if l.Target.Health() == scrape.HealthUnknown {
		t.shownAt = time.Now()
	}
	var err error
	if r.Error != "" {
		err = errors.New(r.Error)
	}
	l.Target.Report(r.At, r.Duration, err)
}

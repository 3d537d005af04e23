// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package decisions

import (
	"cmp"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// This file models what a node learns from package cluster and its subpackages.

const (
	commitStallDelay = 4 * time.Second // As in package scrape.
	maxReportDelay   = 3 * time.Second // Within the election timeout, so a late report is fresh.
)

// report holds the attributes of a node.
type report struct {
	island  trigger.Member
	scrape  assign.Report
	lowDisk bool
}

// peer is what one node knows of another, or of itself.
type peer struct {
	report
	respondedAt time.Time
	relayedAt   time.Time // When a third node last passed on its report.
	exited      bool
}

func (n *node) isRecent(t time.Time) bool { return n.now.Sub(t) < n.electionTimeout }

func (n *node) followLeader() {
	if n.follows(n) {
		n.leaderID = n.leader.id
		n.leaderSeen = n.now
	} else if !n.isRecent(n.leaderSeen) {
		n.leaderID = ""
	}
	if !n.commits(n) {
		return
	}
	n.contact = n.now
	if !n.lagging {
		n.caughtUp = n.now
		n.applied = n.committed
	}
}

func (n *node) receiveReports() {
	for _, other := range n.all {
		p := n.peers[other]
		canRelay := func(via *node) bool { return n.reaches(n, via) && n.reaches(via, other) }
		switch {
		case n.reaches(n, other):
			p.report = other.reportFor(n)
			p.respondedAt = n.now
			p.exited = false
		case slices.ContainsFunc(n.all, canRelay):
			p.report = other.reportFor(n)
			p.relayedAt = n.now
			p.exited = false
		case other.process == nil && !n.cut[link{n, other}]:
			p.exited = true // The connection is refused.
		}
		n.peers[other] = p
	}
}

// reportFor returns the report of n that arrives at receiver now.
func (n *node) reportFor(receiver *node) report {
	age := int(n.delay / tick)
	if receiver == n {
		age = 0
	}
	if age >= len(n.reports) {
		return report{}
	}
	return n.reports[len(n.reports)-1-age]
}

func (n *node) hears(other *node) bool {
	p := n.peers[other]
	return !p.exited && n.isRecent(p.respondedAt)
}

// isLive also holds for a peer that a node has had no time to reach since its start.
func (n *node) isLive(other *node) bool {
	p := n.peers[other]
	isUnknown := p.respondedAt.IsZero() && n.isRecent(n.started)
	return n.hears(other) || !p.exited && (isUnknown || n.isRecent(p.relayedAt))
}

// isUnreachable reports whether n hears from peers, none of which hears from n.
func (n *node) isUnreachable() bool {
	heard := n.where(func(other *node) bool { return other != n && other.isRunning() && n.hears(other) })
	return len(heard) > 0 && !slices.ContainsFunc(heard, func(other *node) bool { return other.hears(n) })
}

// seesShortage counts the last report of a node that is down, as package disk does.
func (n *node) seesShortage() bool {
	return !n.isMajority(func(voter *node) bool { return !n.peers[voter].lowDisk })
}

func (n *node) readiness() assign.Readiness {
	hasSpace := func(voter *node) bool { return n.hears(voter) && !n.peers[voter].lowDisk }
	switch {
	case n.failed:
		return assign.Stopped
	case n.caughtUp.IsZero():
		return assign.Unready
	case n.lowDisk && n.isMajority(hasSpace):
		return assign.DiskFull
	case n.wrongClock:
		return assign.ClockOff
	case !n.isMajority(n.hears):
		return assign.Unready
	case n.now.Sub(n.caughtUp) <= n.maxStaleness:
		return assign.Ready
	case n.commits(n):
		return assign.Lagging
	}
	return assign.Unready
}

// storeScrapes notes when the scrapes of n begin to wait for the log, or to be rejected.
func (n *node) storeScrapes() {
	isDue := n.now.Sub(n.started)%n.scrapeInterval == 0
	switch {
	case n.scraped == 0 || n.canStore():
		n.waitingSince = time.Time{}
	case isDue && n.waitingSince.IsZero():
		n.waitingSince = n.now
	}
}

func (n *node) canStore() bool { return n.isIsland() || n.commits(n) && !n.leader.seesShortage() }

func (n *node) commitWait() time.Duration { return n.now.Sub(cmp.Or(n.waitingSince, n.now)) }

func (n *node) observeNode() trigger.Node {
	readiness := n.readiness()
	episode := n.episode
	episode.LacksCopies = episode.LowDisks && slices.ContainsFunc(n.all, func(other *node) bool {
		return n.isLive(other) && n.now.Sub(n.peers[other].respondedAt) >= 2*n.electionTimeout
	})
	return trigger.Node{
		Now:          n.now,
		After:        n.islandAfter,
		LastContact:  n.contact,
		DiskShortage: n.seesShortage(),
		Ready:        readiness == assign.Ready,
		Halted:       readiness == assign.Stopped,
		CannotScrape: readiness.MustStop() || n.lacksTargets,
		Island:       episode,
	}
}

func (n *node) observeMembers() (members []trigger.Member) {
	for _, other := range n.where(n.isLive) {
		m := n.peers[other].island
		m.ID = other.id
		m.Stale = !n.hears(other)
		members = append(members, m)
	}
	return members
}

func (n *node) observeScrapers() assign.Cluster {
	c := assign.Cluster{
		Now:         n.now,
		Self:        n.id,
		Leader:      n.leaderID,
		Progress:    n.contact,
		CommitsWait: n.commitWait() >= commitStallDelay/2,
	}
	for _, other := range n.where(n.isLive) {
		r := n.peers[other].scrape
		r.ID = other.id
		r.Stale = !n.hears(other)
		r.Relayed = r.Stale && n.isRecent(n.peers[other].relayedAt)
		r.Unreachable = other == n && n.isUnreachable()
		c.Live = append(c.Live, r)
	}
	return c
}

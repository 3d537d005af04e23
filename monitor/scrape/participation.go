// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
)

// participation is a node's report on its own ability to scrape. It is immutable.
type participation struct {
	offers    bool // See protocol.ScrapingAttr.
	localOnly bool // See protocol.LocalScrapingAttr.
	cutOff    bool // Whether the node has stopped following a working leader.
	wasReady  bool // Whether the node has been ready since it started.
}

// next returns the participation after Cluster.Ready has returned err. A node must be ready to become
// a member, but then keeps scraping through lag, elections and stalls until the leader removes it.
func (p participation) next(err error, isMember bool) participation {
	switch {
	case err == nil:
		return participation{offers: true, wasReady: true}
	case MustStopScraping(err):
		localOnly := errors.Is(err, cluster.ErrClockOff) || errors.Is(err, cluster.ErrDiskFull) ||
			errors.Is(err, cluster.ErrDraining)
		return participation{localOnly: localOnly, wasReady: p.wasReady}
	}
	offers := p.offers && isMember
	onlyLags := offers && errors.Is(err, cluster.ErrLagging)
	return participation{offers: offers, cutOff: p.wasReady && !onlyLags, wasReady: p.wasReady}
}

// updateParticipation updates and returns s.participation. err is why the node is not ready, or nil.
func (s *Scraper) updateParticipation(err error, isMember bool) participation {
	if s.stopping.Load() {
		err = cluster.ErrStopped
	}
	p := s.participation.Load().next(err, isMember)
	s.participation.Store(&p)
	// Failures during an outage say nothing about this node, and an idle node cannot disprove them.
	if p.cutOff || !p.offers || s.inventory.Load().scraped == 0 {
		s.commits.forgetFailures()
	}
	return p
}

const (
	// overloadMemory is how long a node counts as overloaded after it has last lacked CPU time.
	overloadMemory = 15 * time.Second
	// overloadPatience is how long an overloaded node keeps its targets without a successful commit.
	overloadPatience = 30 * time.Second
)

// isOverloaded reports whether this node is short of CPU time. The end of a pause does not count,
// because the pause may have had any cause.
func (s *Scraper) isOverloaded() bool {
	own := s.standing.get()
	hasLagged := time.Since(own.lastLag) < overloadMemory && own.lastLag.Sub(own.lastPause) > 2*pulseInterval
	wasBusy := time.Since(time.UnixMilli(s.schedule.lastBusy.Load())) < overloadMemory
	return hasLagged || wasBusy
}

// cannotCommit returns the value of protocol.ScrapeState.CannotCommit.
func (s *Scraper) cannotCommit() bool {
	p, now := s.participation.Load(), time.Now()
	if s.isOverloaded() {
		// The other nodes have the same load, and would have to parse these targets without a cache.
		return p.offers && s.commits.withoutSuccess(now) >= overloadPatience || p.cutOff && !p.offers
	}
	commitsFail := s.commits.failing(now) || s.commits.overdue(now)
	return p.cutOff || p.offers && commitsFail
}

// MustStopScraping reports whether a node that is not ready because of err must give up its
// targets. A node with a wrong clock or a low disk keeps its local targets, and so does a draining
// node until Stop.
func MustStopScraping(err error) bool {
	return errors.Is(err, cluster.ErrStopped) || errors.Is(err, cluster.ErrDiskFull) ||
		errors.Is(err, cluster.ErrClockOff) || errors.Is(err, cluster.ErrFSMFailed)
}

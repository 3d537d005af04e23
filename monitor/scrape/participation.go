// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
)

// scrapingAttribute is reported by the nodes that offer to scrape. Only its presence matters.
var scrapingAttribute = attribute.NewKey[bool]("scrape")

// localScrapingAttribute is reported by a node that does not participate because its clock is wrong,
// its disk is low or its shutdown has begun, but still scrapes the local targets of its machine, which
// no other machine can reach. Only its presence matters.
var localScrapingAttribute = attribute.NewKey[bool]("scrape_local")

// participation is a node's report on its own ability to scrape. It is immutable.
type participation struct {
	offers    bool // See scrapingAttribute.
	localOnly bool // See localScrapingAttribute.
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

// cannotCommit returns the value of scrapeState.CannotCommit.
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

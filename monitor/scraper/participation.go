// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// scrapingAttribute is reported by the nodes that participate in scraping. Only its presence
// matters. See memberView for how long a stale report counts.
var scrapingAttribute = attribute.NewKey[bool]("scrape")

// localScrapingAttribute is reported by a node that does not participate because its clock is wrong,
// but still scrapes the local targets of its machine, which no other machine can reach. Only its
// presence matters.
var localScrapingAttribute = attribute.NewKey[bool]("scrape_local")

// participationInterval is how often a node decides whether it participates in scraping.
const participationInterval = 500 * time.Millisecond

// runParticipation keeps s.participating, which peers see as scrapingAttribute, up to date until
// Stop is called.
func (s *Scraper) runParticipation() {
	defer s.participating.Store(false)
	defer s.scrapingLocal.Store(false)
	p := participation{grace: s.maxStall}
	for {
		err := s.cluster.Ready()
		active := p.update(err, time.Now())
		s.scrapingLocal.Store(p.local) // First, so that peers never see the machine without a scraper.
		s.commits.setReady(err == nil)
		s.participating.Store(active)
		select {
		case <-s.stopping:
			return
		case <-tick.Next(participationInterval):
		}
	}
}

// participation tracks whether a node participates in scraping.
type participation struct {
	// grace is how long a node keeps scraping while it is not ready for a transient reason, such as an
	// election. Peers that can commit take over without waiting for that; see commitTracker.
	grace     time.Duration
	active    bool
	lastReady time.Time // When the node was last ready.
	// local is the value of localScrapingAttribute. It outlasts a wrong clock by the grace period,
	// because peers do not count on a returning node at once.
	local        bool
	lastClockOff time.Time
}

// update takes the result of Cluster.Ready and reports whether the node participates.
func (p *participation) update(err error, now time.Time) bool {
	switch {
	case err == nil:
		p.active, p.lastReady = true, now
	case MustStopScraping(err):
		p.active = false
	default:
		p.active = p.active && now.Sub(p.lastReady) < p.grace
	}
	clockOff := errors.Is(err, cluster.ErrClockOff)
	if clockOff {
		p.lastClockOff = now
	}
	p.local = clockOff || p.local && !MustStopScraping(err) && now.Sub(p.lastClockOff) < p.grace
	return p.active
}

// MustStopScraping reports whether a node that is not ready because of err must stop scraping
// immediately, without a grace period. A node with a wrong clock keeps its local targets.
func MustStopScraping(err error) bool {
	return errors.Is(err, cluster.ErrStopped) || errors.Is(err, cluster.ErrDiskFull) ||
		errors.Is(err, cluster.ErrClockOff) || errors.Is(err, cluster.ErrFSMFailed)
}

// lead makes this node scrape all targets for the duration of a leadership term. It is used in
// ShardLeader mode.
func (s *Scraper) lead(term context.Context) {
	select {
	case <-s.stopping:
		return
	default:
	}
	s.leading.Store(true)
	s.wakeUp()
	select {
	case <-term.Done():
	case <-s.ctx.Done():
	}
	s.leading.Store(false)
	s.wakeUp()
}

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

// participationInterval is how often a node decides whether it participates in scraping.
const participationInterval = 500 * time.Millisecond

// runParticipation keeps s.participating, which peers see as scrapingAttribute, up to date until
// Stop is called.
func (s *Scraper) runParticipation() {
	defer s.participating.Store(false)
	p := participation{grace: s.maxStall}
	for {
		err := s.cluster.Ready()
		s.commits.setReady(err == nil)
		s.participating.Store(p.update(err, time.Now()))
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
	return p.active
}

// MustStopScraping reports whether a node that is not ready because of err must stop scraping
// immediately, without a grace period.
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

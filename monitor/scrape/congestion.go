// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// If the nodes cannot apply the scrapes as fast as they parse them, a whole interval of samples piles up
// in the log. Writes and rules wait behind it, and a new leader seems to make no progress. So an
// overloaded node delays its large scrapes instead, and skips them like an overloaded Prometheus.

const (
	// congestedSamples is the number of uncommitted samples from which a node may delay scrapes.
	congestedSamples = 100_000
	// congestedLatency is how long commits then take. It exceeds the wait for the beat.
	congestedLatency       = 3 * time.Second
	congestionPollInterval = 50 * time.Millisecond
)

// isCongested reports whether more scrapes would only lengthen the backlog. A node with spare CPU time
// keeps scraping, so that an election costs no scrape.
func (s *Scraper) isCongested() bool {
	hasBacklog := s.queue.samples.Load() >= congestedSamples
	if !hasBacklog || !s.commits.isSlow(time.Now(), congestedLatency) {
		return false
	}
	return s.isOverloaded() || s.memory.cpus.Waiting() > 0
}

// awaitLog delays the request of a large target while the node is congested. It returns false if the
// scrape must be skipped, because its interval is over.
func (a *attempt) awaitLog() bool {
	s, l := a.scraper, a.loop
	if l.cache.Size().Kept < coldSeries || !s.isCongested() {
		return true
	}
	s.queue.delayed.Inc()
	if s.peers.logLimiter.Allow("congested") {
		s.logger.Warn("Delaying and skipping large scrapes because the cluster cannot store them fast enough; give the nodes more CPU time")
	}
	ctx, cancel := context.WithDeadline(s.ctx, l.latestStart(a.due))
	defer cancel()
	// The delayed scrapes start one by one, or they would be the next backlog.
	s.schedule.awaitTurn(ctx, func() {
		for s.isCongested() && ctx.Err() == nil {
			timeutil.Sleep(ctx, congestionPollInterval)
		}
	})
	a.start = time.Now()
	return ctx.Err() == nil
}

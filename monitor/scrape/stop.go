// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// leaveTimeout limits how long a stopping node keeps scraping while it waits for its removal
	// from the set of scraping nodes.
	leaveTimeout = 3 * time.Second
	// commitGrace is how long the commits of a stopping node may make no progress. Without a quorum,
	// as when all nodes stop together, they would otherwise delay shutdown for their full timeout.
	commitGrace = 2 * time.Second
	// finalCommitTime is how long before the deadline of Stop the remaining requests are aborted. It
	// includes the wait for the beat.
	finalCommitTime  = 1500 * time.Millisecond
	stopPollInterval = 100 * time.Millisecond
)

// Stop hands this node's targets over to the other nodes and stops scraping. It keeps scraping
// until they have had time to take over, and writes no stale markers. It commits the scrapes that
// finish before the deadline of ctx, and the new owners run the others late. Later calls do nothing.
func (s *Scraper) Stop(ctx context.Context) error {
	if s.stopping.Swap(true) {
		return nil
	}
	s.wakeUp()
	s.cluster.Reporter.AttributesChanged()
	s.awaitTakeover(ctx)
	s.poolsMu.Lock() // No update may add a target from now on.
	s.cancel()
	s.poolsMu.Unlock()
	abortRequests := sync.OnceFunc(s.pools.stop)
	defer abortRequests()
	defer s.abort()

	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		s.schedule.workers.Wait()
		s.schedule.scrapes.Close()
		abortRequests()
		s.running.Wait()
		s.queue.drain()
	}()
	deadline, hasDeadline := ctx.Deadline()
	for start := time.Now(); ; {
		select {
		case <-stopped:
			s.targets.Set(0)
			return nil
		case <-ctx.Done():
			return errors.New("timed out waiting for scrapes in flight")
		case <-time.After(stopPollInterval):
		}
		s.standing.get() // The wait is not a pause.
		stalled := time.Since(start) >= commitGrace && s.commits.stalled(time.Now(), commitGrace)
		if stalled {
			s.abort()
		}
		if stalled || hasDeadline && time.Until(deadline) <= finalCommitTime {
			abortRequests()
		}
	}
}

// awaitTakeover waits until this node is no longer a member and the other nodes have had time to
// take over, unless none of them offers to.
func (s *Scraper) awaitTakeover(ctx context.Context) {
	self, deadline := s.cluster.Roster.ID(), time.Now().Add(leaveTimeout)
	canTakeOver := func(m cluster.Member) bool { return m.ID != self && protocol.ScrapingAttr.Get(m).Reported() }
	for ctx.Err() == nil && slices.ContainsFunc(s.cluster.Roster.Members(), canTakeOver) {
		if !s.assignState.Load().Set.Has(self) || time.Now().After(deadline) {
			timeutil.Sleep(ctx, handoverOverlap)
			return
		}
		timeutil.Sleep(ctx, memberPollInterval/5)
	}
}

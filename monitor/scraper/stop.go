// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
)

const (
	// leaveTimeout limits how long a stopping node keeps scraping while it waits for its removal
	// from the set of scraping nodes.
	leaveTimeout = 3 * time.Second
	// commitGrace is how long commits may continue after that. Without a quorum, as when all nodes
	// stop together, they would otherwise delay shutdown for their full timeout.
	commitGrace = 2 * time.Second
)

// Stop hands this node's targets over to the other nodes and stops scraping. It keeps scraping
// until they have had time to take over, and writes no stale markers. It waits for scrapes in
// flight until ctx is done. Later calls do nothing.
func (s *Scraper) Stop(ctx context.Context) error {
	if s.stopping.Swap(true) {
		return nil
	}
	s.wakeUp()
	s.awaitTakeover(ctx)
	s.cancel()
	defer time.AfterFunc(commitGrace, s.abort).Stop()
	defer s.abort()
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		s.managerBusy.Lock()
		s.manager.Stop()
		s.managerBusy.Unlock()
		s.running.Wait()
		s.appendable.queue.drain()
	}()
	select {
	case <-stopped:
		s.targets.Set(0)
		return nil
	case <-ctx.Done():
		return errors.New("timed out waiting for scrapes in flight")
	}
}

// awaitTakeover waits until this node is no longer a member and the other nodes have had time to
// take over, unless none of them offers to.
func (s *Scraper) awaitTakeover(ctx context.Context) {
	self, deadline := s.cluster.ID(), time.Now().Add(leaveTimeout)
	canTakeOver := func(m cluster.Member) bool { return m.ID != self && scrapingAttribute.Get(m).Reported() }
	for ctx.Err() == nil && slices.ContainsFunc(s.cluster.Members(), canTakeOver) {
		if !slices.Contains(s.members.Load().Nodes, self) || time.Now().After(deadline) {
			cluster.Sleep(ctx, handoverOverlap)
			return
		}
		cluster.Sleep(ctx, memberPollInterval/5)
	}
}

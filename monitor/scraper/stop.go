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
	// leaveTimeout limits how long a stopping node keeps scraping while it waits for its departure
	// to appear in the member list.
	leaveTimeout = 3 * time.Second
	// commitGrace is how long commits may continue after that. Without a quorum, as when all nodes
	// stop together, they would otherwise delay shutdown for their full timeout.
	commitGrace = 2 * time.Second
)

// Stop hands this node's targets over to the other nodes and stops scraping. It keeps scraping
// until they have had time to take over, and writes no stale markers. It waits for scrapes in
// flight until ctx is done. Later calls do nothing.
func (s *Scraper) Stop(ctx context.Context) error {
	var err error
	s.stopOnce.Do(func() { err = s.stop(ctx) })
	return err
}

func (s *Scraper) stop(ctx context.Context) error {
	close(s.stopping)
	if s.awaitDeparture(ctx); s.anyParticipant(false) {
		cluster.Sleep(ctx, handoverOverlap)
	}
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

// awaitDeparture waits until the member list, which all nodes use, shows that this node no longer
// participates.
func (s *Scraper) awaitDeparture(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	for s.anyParticipant(true) {
		select {
		case <-ctx.Done():
			return
		case <-s.cluster.MembersChanged():
		case <-time.After(participationInterval):
		}
	}
}

// anyParticipant reports whether the member list shows this node (if self is true) or any other
// node (if self is false) as participating.
func (s *Scraper) anyParticipant(self bool) bool {
	return slices.ContainsFunc(s.cluster.Members(), func(m cluster.Member) bool {
		return scrapingAttribute.Get(m).Reported() && (m.ID == s.cluster.ID()) == self
	})
}

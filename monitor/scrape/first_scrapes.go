// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// firstScrapesPollInterval is how often AwaitIslandScrapes checks the targets.
const firstScrapesPollInterval = 250 * time.Millisecond

// AwaitIslandScrapes returns nil once this node is an island, has discovered its targets, and has
// stored a current scrape of each. It returns the error of ctx if that is done first.
func (s *Scraper) AwaitIslandScrapes(ctx context.Context) error {
	start := time.Now()
	scraped := map[targetID]bool{}
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, firstScrapesPollInterval) {
		s.schedule.addScraped(scraped, start)
		if s.inventory.Load().isScrapedByIsland(scraped) {
			return nil
		}
	}
	return ctx.Err()
}

// addScraped adds the targets that have a stored scrape for the interval of since, or a later one.
func (s *schedule) addScraped(scraped map[targetID]bool, since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.byKey {
		if t.loop == nil || scraped[t.id] {
			continue
		}
		due := t.loop.due(since)
		storedHere := t.last.State == protocol.ScrapeStored && !t.last.Due.Before(due)
		scraped[t.id] = storedHere || s.records.ScrapedSince(t.loop.slot(due))
	}
}

// isScrapedByIsland reports whether inv is the complete inventory of an island, and scraped includes
// all targets that an island scrapes at once. See needsLateScrape.
func (inv *inventory) isScrapedByIsland(scraped map[targetID]bool) bool {
	ownsAll := len(inv.Members) == 1 && inv.Members[0] == inv.Self
	if inv.sets == nil || !ownsAll {
		return false
	}
	for job := range inv.sets {
		if !inv.presence(job, nil, 0).Discovered {
			return false
		}
	}
	for id, t := range inv.targets {
		if t.owned && !t.isOnOtherMachine() && t.interval <= lookback && !scraped[id] {
			return false
		}
	}
	return true
}

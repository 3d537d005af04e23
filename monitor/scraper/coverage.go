// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"time"
)

// coverageSlack is added to two scrape intervals to give the maximum age of a target's latest scrape.
// It covers a failover.
const coverageSlack = 30 * time.Second

// countUnscraped returns the number of this node's targets that no node has scraped recently. It reads
// the replicated state, so that it also finds the gaps that the assignment does not know of.
func (s *Scraper) countUnscraped() (n float64) {
	if !s.hasRecords() || s.cluster.Ready() != nil {
		return 0 // The records are missing or out of date.
	}
	scraped := map[targetID]time.Time{}
	for _, slot := range s.records.ScrapedTargets() {
		scraped[targetID{slot.Job, slot.Target}] = time.UnixMilli(slot.At)
	}
	for id, t := range s.inventory.Load().targets {
		idle := min(time.Since(scraped[id]), time.Since(t.discovered))
		if t.reachable && idle > 2*t.interval+coverageSlack {
			n++
		}
	}
	return n
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import "time"

// handoverOverlap is how long a node keeps scraping a target that has moved to another node. The
// new owner needs a few hundred milliseconds to learn of the change, and would miss a scrape that
// is due in that time. If both nodes scrape, the state machine keeps the first scrape. See
// entry.ScrapeSlot.
const handoverOverlap = time.Second

// handover holds the targets that have moved to other nodes but that this node still scrapes.
type handover struct {
	targets keySets          // By job, as results of targetHash.
	expired <-chan time.Time // Fires when the overlap ends. Nil if there are no targets.
}

// add adds targets that have just moved away, and restarts the overlap for all targets.
func (h *handover) add(movedOut keySets) {
	if len(movedOut) == 0 {
		return
	}
	if h.expired == nil {
		h.targets = keySets{}
	}
	for job, targets := range movedOut {
		for hash := range targets {
			h.targets.add(job, hash)
		}
	}
	h.expired = time.After(handoverOverlap)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"slices"
	"time"
)

const (
	// handoverOverlap is how long a node keeps scraping a target that has moved to another node. The
	// new owner needs a few hundred milliseconds to learn of the change, so a scrape that is due in
	// that time would be late.
	handoverOverlap = time.Second
	// minMoveInterval is the shortest interval within which a target can move after a failed scrape.
	// It then has no overlap, in which the next scrape would fail too.
	minMoveInterval = 5 * time.Second
	// takeoverTime replaces handoverOverlap for a target that this node's discovery has dropped. One
	// node cannot tell a removed target from a faulty discovery, so it keeps scraping until most nodes
	// have dropped the target too, or a peer has taken over.
	takeoverTime = discoveryGrace + 5*time.Second
)

// handover holds the targets that this node no longer owns but still scrapes.
type handover map[targetID]formerTarget

type formerTarget struct {
	*target
	settings string // The hash of its job.
	since    time.Time
}

// start adds the targets that this node owned before but not after. It returns the numbers of
// targets that have changed their owner.
func (h handover) start(before, after *inventory) (movedIn, movedOut int) {
	for id, was := range before.targets {
		is, discovered := after.targets[id]
		switch {
		case is.owned && !was.owned:
			movedIn++
		case was.owned && !is.owned:
			h[id] = formerTarget{was.target, (*before.jobs)[id.job].hash, time.Now()}
			if discovered {
				movedOut++
			}
		}
	}
	return movedIn, movedOut
}

// finish removes the targets whose handover is over, and reports whether there were any.
func (h handover) finish(inv *inventory, peers *comparison) bool {
	before := len(h)
	maps.DeleteFunc(h, func(id targetID, t formerTarget) bool {
		if (*inv.jobs)[id.job].hash != t.settings {
			return true // The new settings would turn the discovered labels into another target.
		}
		if is, discovered := inv.targets[id]; discovered {
			failed := inv.Declined.Has(inv.Self, t.key) && t.interval >= minMoveInterval
			return is.owned || !is.reachable || failed || time.Since(t.since) >= handoverOverlap
		}
		pinned, relabeled := t.local && len(inv.Machines) > 0, hasKey(inv.keys, t.key)
		// The peers take over a declined job at once, and this node may be using the wrong URL.
		declined := inv.Declined.Has(inv.Self, jobKey(id.job))
		alone := slices.Equal(inv.Members, []string{inv.Self}) // As on an island.
		return alone || pinned || relabeled || declined || !peers.stillExists(t.key, false) || time.Since(t.since) >= takeoverTime
	})
	return len(h) < before
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// presence answers q. It returns nil if this node does not know its targets yet.
func (s *Scraper) presence(q protocol.PresenceQuery) protocol.PresenceReport {
	inv := s.inventory.Load()
	if inv.sets == nil {
		return nil
	}
	out := protocol.PresenceReport{}
	for job, hashes := range q {
		_, hasJob := inv.sets[job]
		if hasJob {
			out[job] = inv.presence(job, hashes, time.Since(s.started))
		}
	}
	return out
}

func (inv *inventory) presence(job string, hashes []uint64, uptime time.Duration) protocol.JobPresence {
	r := protocol.JobPresence{Outvoted: inv.withheld.outvoted[job], Discovered: true, Has: map[uint64]bool{}, Uptime: uptime}
	r.Local = inv.anyPinned[job]
	for _, at := range inv.completeAt[job] {
		left := time.Until(at)
		r.Discovered = r.Discovered && !at.IsZero() && left <= 0
		if left > 0 { // After a reload, a new mechanism may not have delivered all targets yet.
			r.Uptime = min(r.Uptime, discoveryGrace-left)
		}
	}
	removal := inv.lastRemoval[job]
	if !removal.IsZero() {
		r.SinceRemoval = time.Since(removal)
	}
	for _, hash := range hashes {
		if inv.targets[targetID{job, hash}].present() {
			r.Has[hash] = true
		}
	}
	return r
}

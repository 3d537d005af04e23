// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import "time"

// presencePath is the peer endpoint that takes a presenceQuery and returns a presenceReport.
const presencePath = "/scrape/presence"

// presenceQuery lists results of targetHash, by job.
type presenceQuery map[string][]uint64

// presenceReport is a node's response to a presenceQuery. It omits the jobs that the node lacks.
type presenceReport map[string]jobPresence

// jobPresence describes the requested targets of a job on one node.
type jobPresence struct {
	// Outvoted is whether the node has other settings for the job than the agreed ones.
	Outvoted bool `json:"outvoted,omitempty"`
	// Discovered is whether every discovery mechanism of the job has delivered a complete result.
	Discovered bool            `json:"discovered,omitempty"`
	Has        map[uint64]bool `json:"has,omitempty"`
	// Local is whether the job has targets that are different on each machine.
	Local bool `json:"local,omitempty"`
	// Uptime is how long the node has been discovering the job's targets.
	Uptime time.Duration `json:"uptime,omitempty"`
	// SinceRemoval is how long ago any target of the job last disappeared, or 0 if none has.
	SinceRemoval time.Duration `json:"since_removal,omitempty"`
}

// presence answers q. It returns nil if this node does not know its targets yet.
func (s *Scraper) presence(q presenceQuery) presenceReport {
	inv := s.inventory.Load()
	if inv.sets == nil {
		return nil
	}
	out := presenceReport{}
	for job, hashes := range q {
		if _, hasJob := inv.sets[job]; hasJob {
			out[job] = inv.presence(job, hashes, time.Since(s.started))
		}
	}
	return out
}

func (inv *inventory) presence(job string, hashes []uint64, uptime time.Duration) jobPresence {
	r := jobPresence{Outvoted: inv.withheld.outvoted[job], Discovered: true, Has: map[uint64]bool{}, Uptime: uptime}
	r.Local = inv.anyPinned[job]
	for _, at := range inv.completeAt[job] {
		left := time.Until(at)
		r.Discovered = r.Discovered && !at.IsZero() && left <= 0
		if left > 0 { // After a reload, a new mechanism may not have delivered all targets yet.
			r.Uptime = min(r.Uptime, discoveryGrace-left)
		}
	}
	if removal := inv.lastRemoval[job]; !removal.IsZero() {
		r.SinceRemoval = time.Since(removal)
	}
	for _, hash := range hashes {
		if inv.targets[targetID{job, hash}].present() {
			r.Has[hash] = true
		}
	}
	return r
}

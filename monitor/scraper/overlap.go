// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// overlappingJobs returns the sorted jobs that have a target with the URL and labels of another job's.
func (inv *inventory) overlappingJobs() []string {
	byHash, jobs := map[uint64]string{}, map[string]bool{}
	for id := range inv.targets {
		if other, ok := byHash[id.hash]; ok {
			jobs[other], jobs[id.job] = true, true
		}
		byHash[id.hash] = id.job
	}
	return slices.Sorted(maps.Keys(jobs))
}

// countUpWriters returns how many targets write each series up, by target.series.
func (inv *inventory) countUpWriters() map[uint64]int {
	counts := map[uint64]int{}
	for _, t := range inv.targets {
		counts[t.series]++
	}
	return counts
}

// overlapWarning is the state of warnOfOverlap.
type overlapWarning struct {
	checked *inventory
	jobs    []string
}

// warnOfOverlap logs the jobs that compete for scrape slots, whenever they differ from last.
func (s *Scraper) warnOfOverlap(last overlapWarning) overlapWarning {
	inv := s.inventory.Load()
	sharesSlots := s.hasRecords() && s.records.Settings().MinVersion < entry.LevelJobSlots
	// A node never competes with itself, and one that is not ready may not know the level yet.
	if !sharesSlots || len(inv.members) < 2 || s.cluster.Ready() != nil {
		return overlapWarning{jobs: last.jobs}
	}
	if inv == last.checked {
		return last
	}
	jobs := inv.overlappingJobs()
	if len(jobs) > 0 && !slices.Equal(jobs, last.jobs) {
		s.logger.Warn("Scrape jobs have targets with the same URL and labels, and discard each other's scrapes until the log format level rises; "+
			"upgrade all nodes and run deucalion confirm-upgrade, or give the jobs different target labels", "jobs", jobs)
	}
	return overlapWarning{inv, jobs}
}

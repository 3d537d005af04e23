// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"slices"
	"time"

	"github.com/prometheus/prometheus/scrape"
)

// islandFitness decides whether this node, as an island, may scrape on behalf of its peers. Only
// runAssignment uses it.
type islandFitness struct {
	// lacked is the last result from before island mode, because islands do not compare their targets.
	lacked bool
	// lostJob outlasts island mode while the cluster stalls, or the nodes would keep replacing each other.
	lostJob bool
}

// islandRole returns the role of this node, and tells island mode whether it lacks targets.
func (s *Scraper) islandRole(peers *comparison) (isIsland, covered bool) {
	f, declined := &s.islandFitness, s.declined.Load()
	isIsland, covered = s.cluster.Island.IslandRole()
	f.lacked = f.lacked && isIsland || peers.lacking > 0 || declined.suspected > 0 && !peers.allDecline(declined.keys)
	if isIsland {
		f.lostJob = s.hasLostJob(f.lostJob)
	} else if !covered && s.cluster.Ready() == nil {
		f.lostJob = false
	}
	s.cluster.Island.SetLacksTargets(f.lacked || f.lostJob)
	return isIsland, covered
}

// hasLostJob reports whether an island reaches no target of a job that was up before. Another node
// may still reach them. before is the result for targets that have not been scraped yet.
func (s *Scraper) hasLostJob(before bool) bool {
	lastLag := s.standing.get().lastLag
	mayBeUp := func(t *scrape.Target) bool {
		if t.Health() == scrape.HealthUnknown || lastLag.After(t.LastScrape()) {
			return !before
		}
		return !mayDependOnNode(t.LastError())
	}
	jobs := s.manager.TargetsActive()
	for _, targets := range jobs {
		if len(targets) < 2 || slices.ContainsFunc(targets, mayBeUp) {
			continue
		}
		since := time.Now().Add(-time.Hour)
		up, _ := s.lastValue(reportLabels(targets[0], "up"), since)
		seconds, _ := s.lastValue(reportLabels(targets[0], "scrape_duration_seconds"), since)
		if up == 1 && seconds < 1 { // Further islands would only add to the load of a slow target.
			return true
		}
	}
	return before && s.inventory.Load().scraped == 0
}

// mayHaveRivals reports whether another voter may be scraping regardless of this node. partners are
// the nodes with which it shares the targets.
func (s *Scraper) mayHaveRivals(partners []string) bool {
	return slices.ContainsFunc(s.agreement.View().Voters, func(id string) bool {
		return id != s.cluster.Roster.ID() && !slices.Contains(partners, id) && !s.cluster.Roster.Exited(id)
	})
}

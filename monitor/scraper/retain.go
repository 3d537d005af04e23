// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"maps"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery/targetgroup"
)

// takeoverTime is how long peers need to take over a target that this node's discovery has lost.
const takeoverTime = discoveryGrace + 3*time.Second

// lostTargets holds the targets that have disappeared from this node's discovery while it scraped
// them. One node cannot tell a removed target from a faulty discovery, so it keeps scraping until
// one of two things happens. If most nodes lose the target too, it stops with stale markers.
// Otherwise a peer takes over, and it stops without them. Not safe for concurrent use.
type lostTargets struct {
	identities map[jobGroup][]identity // The catalog at the last update.
	scraped    keySets                 // The catalog's targets that were then scraped.
	targets    []lostTarget
}

type lostTarget struct {
	identity
	job   string
	group *targetgroup.Group // Holds only this target.
	// until leaves the new owner time for one scrape, without which it could not write stale
	// markers if it then loses the target too.
	until time.Time
}

// due reports whether update would release a target.
func (l *lostTargets) due(peers *comparison, now time.Time) bool {
	return slices.ContainsFunc(l.targets, func(t lostTarget) bool {
		return !now.Before(t.until) || !peers.stillExists(t.key, false)
	})
}

// forget stops tracking the current targets of a job.
func (l *lostTargets) forget(job string) {
	delete(l.scraped, job)
	l.targets = slices.DeleteFunc(l.targets, func(t lostTarget) bool { return t.job == job })
}

// update takes the catalog, its sorted keys, and those of its targets that this node scrapes. It
// returns the targets that have passed to another node, and so must not be marked stale.
func (l *lostTargets) update(c *catalog, keys []uint64, scraped keySets, peers *comparison, now time.Time) (passed keySets) {
	for at, ids := range l.identities {
		if _, unchanged := c.identities[at]; unchanged {
			continue
		}
		for i, id := range ids {
			if l.scraped[at.job][id.hash] && !hasKey(keys, id.key) {
				g := &targetgroup.Group{Source: at.group.Source, Labels: at.group.Labels, Targets: []model.LabelSet{at.group.Targets[i]}}
				l.targets = append(l.targets, lostTarget{id, at.job, g, now.Add(takeoverTime + id.interval)})
			}
		}
	}
	l.identities, l.scraped, passed = c.identities, keySets{}, keySets{}
	for job, hashes := range scraped {
		l.scraped[job] = maps.Clone(hashes)
	}
	l.targets = slices.DeleteFunc(l.targets, func(t lostTarget) bool {
		rediscovered := hasKey(keys, t.key)
		switch {
		case c.configs[t.job] == nil, scraped[t.job][t.hash], !rediscovered && !peers.stillExists(t.key, false):
			return true
		case rediscovered, !now.Before(t.until):
			passed.add(t.job, t.hash)
			return true
		}
		return false
	})
	return passed
}

// retainLostTargets adds the lost targets that this node still scrapes to sets and targets.
func (s *Scraper) retainLostTargets(c *catalog, sets targetSets, targets keySets) {
	for i, t := range s.lost.targets {
		// The peers take over a declined job at once, and this node may be using the wrong URL.
		if s.declined.Load().set[jobKey(t.job)] {
			s.lost.targets[i].until = time.Now()
		}
	}
	passed := s.lost.update(c, s.comparer.own.Load().keys, targets, s.comparer.latest(), time.Now())
	for _, t := range s.lost.targets {
		sets[t.job] = append(sets[t.job], t.group)
		targets.add(t.job, t.hash)
	}
	if len(passed) == 0 {
		return
	}
	s.logger.Warn("Service discovery lost targets that other nodes still discover; they have taken over", "targets", passed.count())
	s.moves.WithLabelValues("out").Add(float64(passed.count()))
	s.disableStaleMarkers(func(job string, hash uint64) bool { return passed[job][hash] })
}

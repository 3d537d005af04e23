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
const takeoverTime = discoveryGrace + 5*time.Second

// lostTargets holds the targets that have disappeared from this node's discovery while it scraped
// them. One node cannot tell a removed target from a faulty discovery, so it keeps scraping until
// most nodes have lost the target too, or a peer has taken over. Not safe for concurrent use.
type lostTargets struct {
	identities map[jobGroup][]identity // The catalog at the last update.
	scraped    keySets                 // The targets that were then scraped.
	targets    []lostTarget
}

type lostTarget struct {
	identity
	job   string
	group *targetgroup.Group // Holds only this target.
	until time.Time
}

func (t lostTarget) expired(peers *comparison, now time.Time) bool {
	return !now.Before(t.until) || !peers.stillExists(t.key, false)
}

// due reports whether a target has expired.
func (l *lostTargets) due(peers *comparison, now time.Time) bool {
	return slices.ContainsFunc(l.targets, func(t lostTarget) bool { return t.expired(peers, now) })
}

// forget stops tracking the current targets of a job.
func (l *lostTargets) forget(job string) {
	delete(l.scraped, job)
	l.targets = slices.DeleteFunc(l.targets, func(t lostTarget) bool { return t.job == job })
}

// retainLostTargets updates s.lost, and adds its targets to sets and targets, which hold the targets
// of c that this node scrapes.
func (s *Scraper) retainLostTargets(c *catalog, sets targetSets, targets keySets) {
	l, keys, now := &s.lost, s.comparer.own.Load().keys, time.Now()
	for at, ids := range l.identities {
		if _, unchanged := c.identities[at]; unchanged {
			continue
		}
		for i, id := range ids {
			if l.scraped[at.job][id.hash] && !hasKey(keys, id.key) {
				g := &targetgroup.Group{Source: at.group.Source, Labels: at.group.Labels, Targets: []model.LabelSet{at.group.Targets[i]}}
				l.targets = append(l.targets, lostTarget{id, at.job, g, now.Add(takeoverTime)})
			}
		}
	}
	l.targets = slices.DeleteFunc(l.targets, func(t lostTarget) bool {
		// The peers take over a declined job at once, and this node may be using the wrong URL.
		declined := s.declined.Load().set[jobKey(t.job)]
		return declined || hasKey(keys, t.key) || t.expired(s.comparer.latest(), now)
	})
	for _, t := range l.targets {
		sets[t.job] = append(sets[t.job], t.group)
		targets.add(t.job, t.hash)
	}
	l.identities, l.scraped = c.identities, maps.Clone(targets)
}

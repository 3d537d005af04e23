// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"github.com/prometheus/prometheus/scrape"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// targetCounts holds the number of targets in each scrape pool, and the reasons why some are missing.
type targetCounts struct {
	Active  map[string]map[scrape.TargetHealth]int `json:"activeTargetCounts,omitzero"`
	Dropped map[string]int                         `json:"droppedTargetCounts"`
	Errors  []discoveryError                       `json:"discoveryErrors,omitempty"`
}

// countTargets counts the targets of one node. As in Prometheus, the dropped targets of all pools are
// counted even if f selects one pool.
func countTargets(source v1.TargetRetriever, f targetFilter) targetCounts {
	var c targetCounts
	if f.dropped {
		c.Dropped = source.TargetsDroppedCounts()
	}
	for pool, targets := range source.TargetsActive() {
		if !f.active || !f.hasPool(pool) {
			continue
		}
		byHealth := c.activeIn(pool)
		for _, t := range targets {
			health := t.Health()
			if f.hasHealth(health) {
				byHealth[health]++
			}
		}
	}
	return c
}

// activeIn returns the counts of a pool's active targets, and adds the pool if it is missing.
func (c *targetCounts) activeIn(pool string) map[scrape.TargetHealth]int {
	if c.Active == nil {
		c.Active = map[string]map[scrape.TargetHealth]int{}
	}
	if c.Active[pool] == nil {
		c.Active[pool] = map[scrape.TargetHealth]int{scrape.HealthGood: 0, scrape.HealthBad: 0, scrape.HealthUnknown: 0}
	}
	return c.Active[pool]
}

// recount replaces the counts of a pool's active targets.
func (c *targetCounts) recount(pool string, targets []*activeTarget, f targetFilter) {
	delete(c.Active, pool)
	byHealth := c.activeIn(pool)
	for _, t := range targets {
		if f.hasHealth(t.Health) {
			byHealth[t.Health]++
		}
	}
}

func (c *targetCounts) add(other targetCounts) {
	for _, e := range other.Errors {
		c.addError(e)
	}
	for pool, byHealth := range other.Active {
		for health, n := range byHealth {
			c.activeIn(pool)[health] += n
		}
	}
	if c.Dropped == nil && other.Dropped != nil {
		c.Dropped = map[string]int{}
	}
	for pool, n := range other.Dropped {
		c.Dropped[pool] += n
	}
}

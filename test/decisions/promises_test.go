// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package decisions

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/monitor/island/trigger"
)

// healingTime is how long a cluster without faults may take to settle. It covers the backoff of a
// node that has been removed repeatedly, and the steps in which that node gets its targets back.
const healingTime = time.Minute

// failoverTime returns how long a fault may interrupt scrapes and alerts: the wait for island mode,
// the turns of all other nodes, and the way of a report.
func (c *cluster) failoverTime() time.Duration {
	wait := max(c.islandAfter, trigger.ElectionTimeouts*c.electionTimeout)
	turns := time.Duration(c.nodes-1) * c.electionTimeout / 2
	return wait + turns + maxReportDelay + 2*tick
}

// brokenPromise returns the promise that c breaks when its faults have not changed for the given
// time, or "".
func (c *cluster) brokenPromise(unchanged time.Duration) string {
	canWork := func(n *node) bool { return n.isRunning() && !n.wrongClock && !n.failed }
	if unchanged < c.failoverTime() || c.islandAfter == 0 || !slices.ContainsFunc(c.all, canWork) {
		return ""
	}
	var stored targets
	scrapes := 0
	for _, n := range c.where((*node).isRunning) {
		scrapes += n.scraped.count()
		if n.canStore() {
			stored |= n.scraped
		}
	}
	rulers := c.where((*node).rules)
	hasHealed := unchanged >= healingTime && !c.hasFault()
	switch {
	case stored.count() < targetCount:
		return "a target has no running owner that can store its samples"
	case len(rulers) == 0:
		return "no node evaluates rules"
	case hasHealed && slices.ContainsFunc(c.all, (*node).isIsland):
		return "an island remains in a healthy cluster"
	case hasHealed && scrapes > targetCount:
		return "a target has several owners in a healthy cluster"
	}
	return ""
}

func (c *cluster) hasFault() bool {
	isFaulty := func(n *node) bool {
		return !n.isRunning() || n.failed || n.lowDisk || n.lagging || n.wrongClock || n.lostJob || n.delay > 0
	}
	return c.stalled || len(c.cut) > 0 || slices.ContainsFunc(c.all, isFaulty)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"cmp"
	"slices"
	"time"
)

// inventory is a catalog under an assignment. It is immutable once it has been published.
type inventory struct {
	catalog
	assignment
	targetList // The targets that are not withheld.

	// targets has a machine-local target once for each machine.
	targets map[targetID]assignedTarget
	// own holds the input of the scrape manager. It includes the jobs in which this node owns nothing,
	// so that the manager stops their targets but keeps listing the pool.
	own        targetSets
	scraped    int                // The number of distinct, valid targets in own.
	movable    map[uint64]*target // The targets that any node may scrape, by key.
	onlyPinned map[string]bool    // The jobs that have targets, all of which are pinned.

	lastRemoval map[string]time.Time // By job, when a target last disappeared from this node.
}

// targetID identifies a target in the replicated state. See targetHash.
type targetID struct {
	job  string
	hash uint64
}

// assignedTarget is a target together with its relation to this node.
type assignedTarget struct {
	*target
	pinned     bool // Whether it is a different target on each machine of the cluster.
	owned      bool
	reachable  bool // Whether this node could scrape it.
	discovered time.Time

	machine        string // Only set if it is pinned.
	reachableSince time.Time
}

func (t assignedTarget) isOnOtherMachine() bool { return t.pinned && !t.reachable }

// present reports whether the target exists on this node. See presenceReport.
func (t assignedTarget) present() bool { return t.owned || t.reachable }

// next returns the inventory of c under a.
func (inv *inventory) next(c catalog, a *assignment) *inventory {
	next := &inventory{
		catalog: c, assignment: *a, targets: map[targetID]assignedTarget{}, own: targetSets{}, movable: map[uint64]*target{},
		onlyPinned: map[string]bool{}, lastRemoval: map[string]time.Time{},
	}
	for job, groups := range c.sets {
		next.own[job], next.lastRemoval[job] = nil, inv.lastRemoval[job]
		for _, g := range groups {
			targets := c.relabeled[jobGroup{job, g}]
			for i := range targets {
				a.assign(&targets[i], func(t assignedTarget) { next.add(t, inv) })
			}
		}
	}
	slices.Sort(next.keys)
	next.targetList = newTargetList(slices.Compact(next.keys))
	for id, t := range inv.targets {
		if t.present() && !next.targets[id].present() {
			next.lastRemoval[id.job] = time.Now()
		}
	}
	return next
}

func (inv *inventory) add(t assignedTarget, previous *inventory) {
	if t.owned {
		inv.own.add(t.target) // The manager also lists dropped targets, and logs invalid ones.
	}
	id := targetID{t.job.JobName, t.hash}
	if _, duplicate := inv.targets[id]; duplicate || t.hash == 0 {
		return
	}
	t.discovered = cmp.Or(previous.targets[id].discovered, time.Now())
	if t.reachable {
		t.reachableSince = cmp.Or(previous.targets[id].reachableSince, time.Now())
	}
	inv.targets[id] = t
	if t.owned {
		inv.scraped++
	}
	if t.reachable || t.pinned {
		inv.keys = append(inv.keys, t.key)
	}
	if !t.pinned && !t.socket {
		inv.movable[t.key] = t.target
	}
	othersPinned, hasOthers := inv.onlyPinned[id.job]
	inv.onlyPinned[id.job] = t.pinned && (othersPinned || !hasOthers)
}

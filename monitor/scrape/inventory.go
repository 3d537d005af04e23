// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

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
	// own and ownDropped hold the targets of this node's pools, by job. A pool lists the dropped targets,
	// and logs the invalid ones among them.
	own, ownDropped map[string][]*target

	scraped    int                // The number of distinct, valid targets in own.
	movable    map[uint64]*target // The targets that any node may scrape, by key.
	onlyPinned map[string]bool    // The jobs that have targets, all of which are pinned.
	anyPinned  map[string]bool    // The jobs that have a pinned target.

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

// present reports whether the target exists on this node. See protocol.PresenceReport.
func (t assignedTarget) present() bool { return t.owned || t.reachable }

// next returns the inventory of c under a.
func (inv *inventory) next(c catalog, a *assignment) *inventory {
	next := &inventory{
		catalog: c, assignment: *a, own: map[string][]*target{}, ownDropped: map[string][]*target{},
		targets: make(map[targetID]assignedTarget, len(inv.targets)), movable: make(map[uint64]*target, len(inv.movable)),
		onlyPinned: map[string]bool{}, anyPinned: map[string]bool{}, lastRemoval: map[string]time.Time{},
	}
	sameOwners := a.hasSameOwners(&inv.assignment)
	for name, job := range c.relabeled {
		next.lastRemoval[name] = inv.lastRemoval[name]
		for _, t := range job.active {
			a.assign(t, func(t assignedTarget) { next.add(t, inv) })
		}
		if sameOwners && job == inv.relabeled[name] {
			next.ownDropped[name] = inv.ownDropped[name]
		} else {
			next.ownDropped[name] = job.droppedOwnedUnder(a)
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
		inv.own[t.job.JobName] = append(inv.own[t.job.JobName], t.target)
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
	if t.pinned {
		inv.anyPinned[id.job] = true
	}
	othersPinned, hasOthers := inv.onlyPinned[id.job]
	inv.onlyPinned[id.job] = t.pinned && (othersPinned || !hasOthers)
}

// droppedOwnedUnder returns the dropped and invalid targets that this node owns under a.
func (job *jobTargets) droppedOwnedUnder(a *assignment) (owned []*target) {
	for t := range job.all {
		if t.hash == 0 && a.owns(t) {
			owned = append(owned, t)
		}
	}
	return owned
}

// changesSince returns this node's targets of the jobs in which they differ from before. A new job is
// included even if this node owns nothing of it, so that its pool is listed.
func (inv *inventory) changesSince(before *inventory) map[string][]*target {
	sets := map[string][]*target{}
	for job, dropped := range inv.ownDropped {
		droppedBefore, known := before.ownDropped[job]
		unchanged := known && slices.Equal(dropped, droppedBefore) && slices.EqualFunc(inv.own[job], before.own[job], (*target).equals)
		if !unchanged {
			sets[job] = slices.Concat(inv.own[job], dropped)
		}
	}
	return sets
}

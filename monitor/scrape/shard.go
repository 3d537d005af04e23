// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"reflect"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// ShardMode selects how targets are assigned to nodes. It does not apply to machine-local targets,
// which are always scraped by a node on their machine.
type ShardMode string

const (
	// ShardSpread distributes the targets across all participating nodes.
	ShardSpread ShardMode = "spread"
	// ShardLeader assigns all targets to the leader.
	ShardLeader ShardMode = "leader"
)

// assignment adds the targets that this node withholds to an assign.Assignment. It is immutable. The
// zero value assigns nothing to this node.
type assignment struct {
	assign.Assignment
	withheld withheld
}

// assign passes t to yield, or each machine's instance of t if it is machine-local.
func (s *assignment) assign(t *target, yield func(assignedTarget)) {
	if !t.local || len(s.Machines) == 0 {
		yield(assignedTarget{target: t, owned: s.owns(t), reachable: !s.withheld.targets[t.key]})
		return
	}
	b := labels.NewBuilder(labels.EmptyLabels())
	for _, m := range s.Machines {
		nodes := s.Discoverers(m.Nodes, t.key)
		if len(nodes) == 0 {
			continue
		}
		instance, panicked := newTarget(b, t.job, nameMachine(b, t.job, t.own, t.group, m.Name), t.group, nil)
		if panicked != nil {
			continue
		}
		instance.key, instance.source, instance.local = t.key, t.source, true // Relabeling may have put the machine's name into the URL.
		owner, down := s.LocalOwner(nodes, t.forOwner())
		unknownContainer := down && t.own[containerLabel] != ""
		yield(assignedTarget{
			target: &instance, pinned: true, machine: m.Name,
			owned: owner == s.Self && !unknownContainer, reachable: slices.Contains(m.Nodes, s.Self),
		})
	}
}

// owns reports whether this node scrapes a non-local target.
func (s *assignment) owns(t *target) bool {
	return !s.withheld.targets[t.key] && s.Self != "" && s.Owner(t.forOwner()) == s.Self
}

// hasSameOwners reports whether s and o differ at most in the list of sources, which changes with
// each new target.
func (s *assignment) hasSameOwners(o *assignment) bool {
	other := *o
	other.withheld.sources = s.withheld.sources
	return reflect.DeepEqual(s, &other)
}

// forOwner returns the properties of t that determine its owner.
func (t *target) forOwner() assign.Target {
	return assign.Target{Key: t.key, SiblingKey: t.siblingKey(), JobKey: jobKey(t.job.JobName), Interval: t.interval}
}

// targetKey identifies a target for sharding. It depends on the job and the URL but not on the
// labels, so all targets with the same URL go to one node, whose pool can then drop
// duplicates. See siblings.go for a node that lacks some of them.
func targetKey(job, url string) uint64 {
	return xxhash.Sum64String(job + "\xff" + url)
}

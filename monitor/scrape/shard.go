// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"encoding/binary"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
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

// assignment determines which node scrapes each target. It is immutable. The zero value assigns
// nothing to this node.
type assignment struct {
	self       string
	members    []string       // The participating nodes, sorted.
	candidates []string       // The members that may own non-local targets.
	shares     map[string]int // See protocol.ScrapeMembers.Shares.
	localOnly  []string       // The other nodes that scrape the local targets of their machines.
	machines   []machine      // Sorted by name. Empty if the cluster has only ever had one machine.
	missing    keySets        // By node, the targets that it has not discovered.
	declined   keySets        // By node, the targets and the jobs that it cannot scrape.
	withheld   withheld
	// turn is the Unix time, rounded down to turnPeriod. It is 0 while this node declines nothing.
	turn time.Duration
}

// turnPeriod is how long a node keeps a target that all nodes have declined, if its interval is no
// longer. When the target returns, one of the nodes may be unable to reach it.
const turnPeriod = 2 * time.Minute

// machine is a host that runs one or more nodes.
type machine struct {
	name  string // The smallest of its node IDs.
	nodes []string
}

// keySets holds sorted results of targetKey or siblingKey, by node.
type keySets map[string][]uint64

// machinesOf groups nodes by machine. byNode maps each node to its machine.
func machinesOf(byNode map[string]string) []machine {
	var out []machine
	at := map[string]int{}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		i, known := at[byNode[node]]
		if !known {
			i = len(out)
			at[byNode[node]] = i
			out = append(out, machine{name: node})
		}
		out[i].nodes = append(out[i].nodes, node)
	}
	return out
}

// assign passes t to yield, or each machine's instance of t if it is machine-local.
func (s *assignment) assign(t *target, yield func(assignedTarget)) {
	if !t.local || len(s.machines) == 0 {
		yield(assignedTarget{target: t, owned: s.owns(t), reachable: !s.withheld.targets[t.key]})
		return
	}
	b := labels.NewBuilder(labels.EmptyLabels())
	for _, m := range s.machines {
		nodes := s.discoverers(m.nodes, t.key)
		if len(nodes) == 0 {
			continue
		}
		instance, panicked := newTarget(b, t.job, nameMachine(b, t.job, t.own, t.group, m.name), t.group, nil)
		if panicked != nil {
			continue
		}
		instance.key, instance.source, instance.local = t.key, t.source, true // Relabeling may have put the machine's name into the URL.
		owner, down := s.localOwner(nodes, t)
		unknownContainer := down && t.own[containerLabel] != ""
		yield(assignedTarget{
			target: &instance, pinned: true, machine: m.name,
			owned: owner == s.self && !unknownContainer, reachable: slices.Contains(m.nodes, s.self),
		})
	}
}

// owns reports whether this node scrapes a non-local target.
func (s *assignment) owns(t *target) bool {
	return !s.withheld.targets[t.key] && s.self != "" && s.owner(t) == s.self
}

// hasSameOwners reports whether s and o differ at most in the list of sources, which changes with
// each new target.
func (s *assignment) hasSameOwners(o *assignment) bool {
	other := *o
	other.withheld.sources = s.withheld.sources
	return reflect.DeepEqual(s, &other)
}

// owner returns the node that scrapes a non-local target, or "" if there is none.
func (s *assignment) owner(t *target) string {
	if len(s.candidates) == 0 {
		return ""
	}
	candidates := s.discoverers(s.discoverers(s.candidates, t.key), t.siblingKey())
	first := rendezvousOwner(withinShare(candidates, s.shares, t.key), t.key)
	return s.ableOwner(first, s.discoverers(s.members, t.siblingKey()), t)
}

// ableOwner returns first, unless that is empty or has declined the target or its job. In that case
// it returns one of nodes that can scrape the target, preferably one that has not declined the job.
// If there is none, the nodes take turns to report it as down, or else first keeps it.
func (s *assignment) ableOwner(first string, nodes []string, t *target) string {
	key, job := t.key, jobKey(t.job.JobName)
	if first != "" && !hasKey(s.declined[first], key) && !hasKey(s.declined[first], job) {
		return first
	}
	declinesJob := func(node string) bool { return hasKey(s.declined[node], job) }
	if able := s.able(nodes, key); len(able) > 0 {
		willing := slices.DeleteFunc(slices.Clone(able), declinesJob)
		return cmp.Or(rendezvousOwner(willing, key), rendezvousOwner(able, key))
	}
	turns := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return !hasKey(s.declined[node], turnKey(key)) })
	if len(turns) == 0 {
		return first
	}
	turn := key + uint64(s.turn/max(turnPeriod, t.interval))
	return turns[turn%uint64(len(turns))]
}

// able returns those of nodes that would take over a declined target.
func (s *assignment) able(nodes []string, key uint64) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		return hasKey(s.missing[node], key) || hasKey(s.declined[node], key) || !slices.Contains(s.members, node)
	})
}

func (s *assignment) hasAblePeer(key uint64) bool {
	return len(s.able(without(s.members, s.self), key)) > 0
}

// localOwner returns the node that scrapes a local target, given the nodes on its machine. If none
// of them scrapes, it returns a node on another machine and down is true. That node can only report
// the target as down.
func (s *assignment) localOwner(nodes []string, t *target) (node string, down bool) {
	participating := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return !slices.Contains(s.members, node) })
	if len(participating) > 0 {
		return s.ableOwner(rendezvousOwner(participating, t.key), participating, t), false
	}
	localOnly := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return !slices.Contains(s.localOnly, node) })
	if len(localOnly) > 0 {
		return rendezvousOwner(localOnly, t.key), false
	}
	return s.owner(t), true
}

// discoverers returns those of nodes that are not known to lack the target.
func (s *assignment) discoverers(nodes []string, key uint64) []string {
	if len(s.missing) == 0 {
		return nodes
	}
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return hasKey(s.missing[node], key) })
}

// rendezvousOwner returns the member whose ID has the highest hash together with key, or "" if
// there are no members. When a member leaves, only its own targets move. When a member joins, it
// takes an equal share from each of the others.
func rendezvousOwner(members []string, key uint64) string {
	var best string
	var top uint64
	var buf [64]byte
	input := binary.LittleEndian.AppendUint64(buf[:0], key)
	for _, m := range members {
		if h := xxhash.Sum64(append(input, m...)); best == "" || h > top {
			best, top = m, h
		}
	}
	return best
}

// targetKey identifies a target for sharding. It depends on the job and the URL but not on the
// labels, so all targets with the same URL go to one node, whose scrape manager can then drop
// duplicates. See siblings.go for a node that lacks some of them.
func targetKey(job, url string) uint64 {
	return xxhash.Sum64String(job + "\xff" + url)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package assign

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// TurnPeriod is how long a node keeps a target that all nodes have declined, if its interval is no
// longer. When the target returns, one of the nodes may be unable to reach it.
const TurnPeriod = 2 * time.Minute

// Assignment determines which node scrapes each target, as one node sees it. It is immutable. The
// zero value gives no target an owner.
type Assignment struct {
	Self       string
	Members    []string       // The participating nodes, sorted.
	Candidates []string       // The members that may own non-local targets.
	Shares     map[string]int // See Set.
	LocalOnly  []string       // The other nodes that scrape the local targets of their machines.
	Machines   []Machine      // Sorted by name. Empty if the cluster has only ever had one machine.
	Missing    KeySets        // By node, the targets that it has not discovered.
	Declined   KeySets        // By node, the targets and the jobs that it cannot scrape.
	// Turn is the Unix time, rounded down to TurnPeriod. It is 0 while this node declines nothing.
	Turn time.Duration
}

// Target holds the properties of a target that determine its owner.
type Target struct {
	Key        uint64 // Identifies its job and its URL.
	SiblingKey uint64 // Tells it from other targets with the same Key.
	JobKey     uint64 // Identifies its job. Among declined keys, it stands for all of its targets.
	Interval   time.Duration
}

// KeySets holds sorted keys of targets, by node.
type KeySets map[string][]uint64

// Has reports whether the keys of node include key.
func (s KeySets) Has(node string, key uint64) bool {
	_, found := slices.BinarySearch(s[node], key)
	return found
}

// TurnKey returns the key that accompanies that of a declined target if the node still takes its
// turn once all nodes have declined it.
func TurnKey(key uint64) uint64 { return ^key }

// Machine is a host that runs one or more nodes.
type Machine struct {
	Name  string // The smallest of its node IDs.
	Nodes []string
}

// MachinesOf groups nodes by machine. byNode maps each node to its machine.
func MachinesOf(byNode map[string]string) []Machine {
	var out []Machine
	at := map[string]int{}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		i, known := at[byNode[node]]
		if !known {
			i = len(out)
			at[byNode[node]] = i
			out = append(out, Machine{Name: node})
		}
		out[i].Nodes = append(out[i].Nodes, node)
	}
	return out
}

// Owner returns the node that scrapes a non-local target, or "" if there is none.
func (a *Assignment) Owner(t Target) string {
	if len(a.Candidates) == 0 {
		return ""
	}
	candidates := a.Discoverers(a.Candidates, t.Key)
	candidates = a.Discoverers(candidates, t.SiblingKey)
	candidates = withinShare(candidates, a.Shares, t.Key)
	first := rendezvousOwner(candidates, t.Key)
	return a.ableOwner(first, a.Discoverers(a.Members, t.SiblingKey), t)
}

// LocalOwner returns the node that scrapes a local target, given the nodes on its machine. If none
// of them scrapes, it returns a node on another machine and down is true. That node can only report
// the target as down.
func (a *Assignment) LocalOwner(nodes []string, t Target) (node string, down bool) {
	members := filter(nodes, a.isMember)
	if len(members) > 0 {
		return a.ableOwner(rendezvousOwner(members, t.Key), members, t), false
	}
	localOnly := filter(nodes, func(node string) bool { return slices.Contains(a.LocalOnly, node) })
	if len(localOnly) > 0 {
		return rendezvousOwner(localOnly, t.Key), false
	}
	return a.Owner(t), true
}

// ableOwner returns first, unless that is empty or has declined the target or its job. In that case
// it returns one of nodes that can scrape the target, preferably one that has not declined the job.
// If there is none, the nodes take turns to report it as down, or else first keeps it.
func (a *Assignment) ableOwner(first string, nodes []string, t Target) string {
	acceptsJob := func(node string) bool { return !a.Declined.Has(node, t.JobKey) }
	if first != "" && !a.Declined.Has(first, t.Key) && acceptsJob(first) {
		return first
	}
	able := a.able(nodes, t.Key)
	if len(able) > 0 {
		willing := filter(able, acceptsJob)
		return cmp.Or(rendezvousOwner(willing, t.Key), rendezvousOwner(able, t.Key))
	}
	turns := filter(nodes, func(node string) bool { return a.Declined.Has(node, TurnKey(t.Key)) })
	if len(turns) == 0 {
		return first
	}
	turn := t.Key + uint64(a.Turn/max(TurnPeriod, t.Interval))
	return turns[turn%uint64(len(turns))]
}

// able returns those of nodes that would take over a declined target.
func (a *Assignment) able(nodes []string, key uint64) []string {
	return filter(nodes, func(node string) bool {
		return a.isMember(node) && !a.Missing.Has(node, key) && !a.Declined.Has(node, key)
	})
}

// HasAbleMember reports whether any member would take over a declined target.
func (a *Assignment) HasAbleMember(key uint64) bool { return len(a.able(a.Members, key)) > 0 }

// HasAblePeer reports whether a member other than this node would take over a declined target.
func (a *Assignment) HasAblePeer(key uint64) bool {
	return len(a.able(without(a.Members, a.Self), key)) > 0
}

// Discoverers returns those of nodes that are not known to lack the target.
func (a *Assignment) Discoverers(nodes []string, key uint64) []string {
	if len(a.Missing) == 0 {
		return nodes
	}
	return filter(nodes, func(node string) bool { return !a.Missing.Has(node, key) })
}

func (a *Assignment) isMember(node string) bool { return slices.Contains(a.Members, node) }

// rendezvousOwner returns the member whose ID has the highest hash together with key, or "" if
// there are no members. When a member leaves, only its own targets move. When a member joins, it
// takes an equal share from each of the others.
func rendezvousOwner(members []string, key uint64) string {
	var best string
	var top uint64
	var buf [64]byte
	input := binary.LittleEndian.AppendUint64(buf[:0], key)
	for _, m := range members {
		h := xxhash.Sum64(append(input, m...))
		if best == "" || h > top {
			best, top = m, h
		}
	}
	return best
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"slices"
)

// A target that changes its address and keeps its labels has two keys while the nodes disagree, and
// two owners would write into the same series. The address in use therefore stays until a majority
// has another one, which starts only after the old one has stopped.

// sourceList says where a node would get its series from. It is immutable.
type sourceList struct {
	// byID maps each source to the sorted keys of its targets, and each jobKey to their endpoints. A
	// source is a job's targets with equal labels. Like Prometheus, a node scrapes all that it has.
	byID       map[uint64][]uint64
	targetList // The same, as pairs of ID and value.
}

// sourceOf returns the ID of the source of t. It includes the job's settings, because different
// settings are left to the agreed configuration.
func (c *catalog) sourceOf(t *target) uint64 {
	job := t.job.JobName
	return jobKey(job+(*c.jobs)[job].hash) ^ t.series
}

func newSourceList(pairs []uint64) sourceList {
	l := sourceList{byID: map[uint64][]uint64{}}
	for i := 0; i+1 < len(pairs); i += 2 {
		l.byID[pairs[i]] = append(l.byID[pairs[i]], pairs[i+1])
	}
	for _, id := range slices.Sorted(maps.Keys(l.byID)) {
		slices.Sort(l.byID[id])
		l.byID[id] = slices.Compact(l.byID[id])
		for _, value := range l.byID[id] {
			l.keys = append(l.keys, id, value)
		}
	}
	l.targetList = newTargetList(l.keys)
	return l
}

// nodeSources describes the targets of one scraping node.
type nodeSources struct {
	byID    map[uint64][]uint64 // See sourceList.
	offered []uint64            // The sorted keys of the targets that it does not withhold.
}

// sourceVersion is a set of addresses that some nodes have for a source.
type sourceVersion struct {
	keys  []uint64
	nodes []int // Their positions among the scraping nodes.
	inUse bool
}

// outranks reports whether v takes precedence over o in a cluster with the given number of voters.
func (v sourceVersion) outranks(o sourceVersion, voters int) bool {
	hasMajority := 2*max(len(v.nodes), len(o.nodes)) > voters
	switch {
	case !hasMajority && v.inUse != o.inUse:
		return v.inUse
	case len(v.nodes) != len(o.nodes):
		return len(v.nodes) > len(o.nodes)
	}
	// One node must win all ties, or two nodes with swapped addresses would each yield both.
	return slices.Compare(v.nodes, o.nodes) < 0
}

// yieldedKeys returns nil if a node may scrape own, its keys for a source. Otherwise, it returns
// them along with the keys that replace them, so that the peers take those over at once. nodes is
// sorted by ID.
func yieldedKeys(source uint64, own []uint64, nodes []nodeSources, voters int) (yielded []uint64) {
	versions := []sourceVersion{{keys: own}}
	for position, n := range nodes {
		keys := n.byID[source]
		if len(keys) == 0 {
			continue
		}
		i := slices.IndexFunc(versions, func(v sourceVersion) bool { return slices.Equal(v.keys, keys) })
		if i < 0 {
			i, versions = len(versions), append(versions, sourceVersion{keys: keys})
		}
		withholds := slices.ContainsFunc(keys, func(key uint64) bool { return !hasKey(n.offered, key) })
		versions[i].nodes = append(versions[i].nodes, position)
		versions[i].inUse = versions[i].inUse || !withholds
	}
	for _, other := range versions[1:] {
		mustStopFirst := other.inUse && !versions[0].inUse
		if mustStopFirst || other.outranks(versions[0], voters) {
			yielded = slices.Concat(yielded, own, other.keys)
		}
	}
	return yielded
}

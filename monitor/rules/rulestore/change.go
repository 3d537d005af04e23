// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Change is a set of writes and deletions that take effect together.
type Change struct {
	// Set creates or replaces groups.
	Set []Group `json:"set,omitempty"`
	// Delete deletes groups. They need not exist.
	Delete []ID `json:"delete,omitempty"`
}

// Empty reports whether c changes nothing.
func (c Change) Empty() bool { return len(c.Set)+len(c.Delete) == 0 }

// Diff returns the change that turns the groups have into the groups want, sorted by ID.
func Diff(have, want []Group) (c Change) {
	left := ByID(have)
	for _, g := range want {
		old, exists := left[g.ID]
		if !exists || !old.Equal(g) {
			c.Set = append(c.Set, g)
		}
		delete(left, g.ID)
	}
	for id := range left {
		c.Delete = append(c.Delete, id)
	}
	slices.SortFunc(c.Set, func(a, b Group) int { return a.Compare(b.ID) })
	slices.SortFunc(c.Delete, ID.Compare)
	return c
}

// ByID indexes groups by their IDs.
func ByID(groups []Group) map[ID]Group {
	out := make(map[ID]Group, len(groups))
	for _, g := range groups {
		out[g.ID] = g
	}
	return out
}

// Encode returns the writes that apply c to the stored groups in r. It fails if the result would
// exceed a limit, unless c makes the excess no worse.
func (c Change) Encode(r kv.Reader) (kv.Changes, error) {
	var changes kv.Changes
	stored := kv.Snapshot(r.Values(Stored.Prefix()))
	sizes := make(map[ID]int, len(stored))
	for key, value := range stored {
		sizes[ParseKey(key[len(Stored.Prefix()):])] = len(value)
	}
	oldCount, oldBytes := len(sizes), sum(sizes)
	for _, id := range c.Delete {
		Stored.Delete(&changes, id.Key())
		delete(sizes, id)
	}
	set := map[ID]bool{}
	for _, g := range c.Set {
		if set[g.ID] {
			return kv.Changes{}, fmt.Errorf("%s is set twice", g.ID)
		}
		value := record{g, g.labels}
		records.Set(&changes, g.Key(), value)
		set[g.ID], sizes[g.ID] = true, value.size()
	}
	if n := len(sizes); n > max(MaxGroups, oldCount) {
		return kv.Changes{}, fmt.Errorf("the cluster would store %d rule groups, and the limit is %d", n, MaxGroups)
	}
	if n := sum(sizes); n > max(MaxTotalBytes, oldBytes) {
		return kv.Changes{}, fmt.Errorf("the cluster would store %d bytes of rule groups, and the limit is %d", n, MaxTotalBytes)
	}
	// Prometheus identifies a group by joining its file and its name with a semicolon.
	joined := make(map[string]ID, len(sizes))
	for id := range sizes {
		key := rules.GroupKey(id.Namespace, id.Name)
		if other, ok := joined[key]; ok && (set[id] || set[other]) {
			return kv.Changes{}, fmt.Errorf("%s and %s would both be evaluated as %q; rename one", id, other, key)
		}
		joined[key] = id
	}
	changes.DropUnchanged(stored)
	return changes, nil
}

func sum(sizes map[ID]int) (total int) {
	for _, n := range sizes {
		total += n
	}
	return total
}

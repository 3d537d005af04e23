// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usersnapshot

import (
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// The values of Info.State.
const (
	StateCreating = "creating" // The API call has not succeeded yet.
	StateKept     = "kept"     // No node drops its copy.
	StateRemoved  = "removed"  // The remaining copies give way when their nodes need the space.
	StateDeleting = "deleting" // The remaining copies are about to be dropped.
)

// Copy describes a snapshot on one node.
type Copy struct {
	Name string `json:"name"`
	// Own is set if the node has created this copy, so that marks apply to it.
	Own bool `json:"own"`
}

// Copies returns the copies in d.
func (d *Dir) Copies() ([]Copy, error) {
	names, err := d.Names()
	copies := make([]Copy, len(names))
	for i, name := range names {
		copies[i] = Copy{Name: name, Own: d.Created(name)}
	}
	return copies, err
}

// Info describes a snapshot in the API and in the output of "deucalion snapshot list".
type Info struct {
	Name  string `json:"name"`
	State string `json:"state"`
	// Nodes are the sorted IDs of the nodes that have a copy.
	Nodes []string `json:"nodes"`
}

// Merge combines the copies of several nodes, given by node ID. The result is sorted by name.
func Merge(r kv.Reader, copies map[string][]Copy) []Info {
	byName := map[string]Info{}
	for _, node := range slices.Sorted(maps.Keys(copies)) {
		for _, c := range copies[node] {
			info, known := byName[c.Name]
			if !known {
				info = Info{Name: c.Name, State: StateKept}
			}
			if c.Own {
				info.State = stateOf(r, c.Name)
			}
			info.Nodes = append(info.Nodes, node)
			byName[c.Name] = info
		}
	}
	list := make([]Info, 0, len(byName))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		list = append(list, byName[name])
	}
	return list
}

func stateOf(r kv.Reader, name string) string {
	switch {
	case Deleted.Has(r, name):
		return StateDeleting
	case Removed.Has(r, name):
		return StateRemoved
	case Pending.Has(r, name):
		return StateCreating
	}
	return StateKept
}

// Deletion is the response to the deletion of a snapshot.
type Deletion struct {
	Name string `json:"name"`
	// Nodes are the sorted IDs of the nodes that have removed a copy.
	Nodes []string `json:"nodes"`
}

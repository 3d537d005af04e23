// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usersnapshot

import (
	"cmp"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// maxMarks limits the marks of each kind. A mark must outlast the copies that it applies to, which
// maxRemovedCopies ensures on every node that is running.
const maxMarks = 1024

// Mark records an event in the life of a snapshot.
type Mark struct {
	// Node is the ID of the node that has written the mark.
	Node string `json:"node"`
	// Index is the applied index of that node at the time. The oldest marks are discarded first.
	Index uint64 `json:"index"`
}

// Marks is one kind of marks, by the name of the snapshot. The kinds have separate keys, so that
// concurrent writers cannot undo a deletion.
type Marks struct{ kv.Map[Mark] }

var (
	// Pending marks a snapshot from before its log entry until its API call succeeds. If the node that
	// serves the call crashes or loses the quorum, the mark remains and that node later deletes the
	// snapshot, whose name the client has never received.
	Pending = Marks{kv.BindJSONMap[Mark](kv.PendingSnapshots)}
	// Removed marks a snapshot whose copy someone has removed from the disk of a node.
	Removed = Marks{kv.BindJSONMap[Mark](kv.RemovedSnapshots)}
	// Deleted marks a snapshot that no node may keep.
	Deleted = Marks{kv.BindJSONMap[Mark](kv.DeletedSnapshots)}
)

// Find returns the mark of a snapshot. A mark that cannot be decoded counts as absent, which keeps
// the snapshot.
func (m Marks) Find(r kv.Reader, name string) (Mark, bool) {
	mark, found, err := m.Get(r, name)
	return mark, found && err == nil
}

// Has reports whether a snapshot has a mark.
func (m Marks) Has(r kv.Reader, name string) bool {
	_, found := m.Find(r, name)
	return found
}

// Add adds marks for the given snapshots to c, and discards the oldest ones beyond the limit.
func (m Marks) Add(c *kv.Changes, r kv.Reader, mark Mark, names ...string) {
	if len(names) == 0 {
		return
	}
	existing := m.List(r)
	slices.SortStableFunc(existing, func(a, b kv.Item[Mark]) int { return cmp.Compare(a.Value.Index, b.Value.Index) })
	excess := min(len(existing), max(0, len(existing)+len(names)-maxMarks))
	for _, old := range existing[:excess] {
		m.Delete(c, old.ID)
	}
	for _, name := range names {
		m.Set(c, name, mark)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
)

// UserSnapshots returns this node's copies of the user snapshots. It is only for use within this
// module.
func (f *FSM) UserSnapshots() *usersnapshot.Dir { return f.local.tasks.snapshots }

func (f *FSM) applyUserSnapshot(s entry.UserSnapshot, r *Result) {
	if !usersnapshot.ValidName(s.Name) {
		r.Err = fmt.Sprintf("invalid snapshot name %q: use only letters, digits, dots, dashes and underscores", s.Name)
		return
	}
	f.local.tasks.startUserSnapshot(s)
}

// startUserSnapshot decides whether this node creates its copy of a snapshot.
func (t *taskRunner) startUserSnapshot(s entry.UserSnapshot) {
	// The client expects the copy on the node that it has called. A copy needs no more space than the
	// next flush, so that node creates it even on a low disk.
	called := t.snapshots.ServesCall(s.Name)
	fits := !t.store.LowDisk() || called && t.store.DiskBudget().CheckRaftSnapshot(0, true) == nil
	switch {
	case t.snapshots.Created(s.Name):
		t.start(s.ID, false, func(context.Context) error { return nil })
	case t.snapshots.Replaying() && !called:
		t.start(s.ID, false, func(context.Context) error { return t.snapshots.Resume(s.Name) })
	case !fits:
		t.start(s.ID, false, func(context.Context) error { return ErrLowDisk })
	default:
		t.createUserSnapshot(s)
	}
}

// createUserSnapshot captures the samples, and writes them to disk in the background.
func (t *taskRunner) createUserSnapshot(s entry.UserSnapshot) {
	t.store.Freeze()
	snap := t.store.Snapshot()
	persist := snap.PersistLinked
	if s.Common {
		persist = snap.PersistCompatible
	}
	started := t.start(s.ID, false, func(ctx context.Context) error {
		defer snap.Release()
		return t.snapshots.Create(s.Name, func(dir string) error { return persist(ctx, dir) })
	})
	if !started {
		snap.Release()
	}
}

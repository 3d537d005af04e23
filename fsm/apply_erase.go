// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// applyErase forgets the deletes up to x.Through. It leaves all work on the disk to package cluster,
// which watches kv.LastErasure.
func (f *FSM) applyErase(index uint64, x entry.Erase) {
	var changes kv.Changes
	through := min(x.Through, index)
	erased, _, _ := kv.ErasedDeletes.Get(f)
	if through > erased {
		f.replicated.deletes.forget(through)
		kv.ErasedDeletes.Set(&changes, through)
	}
	kv.LastErasure.Set(&changes, index)
	f.replicated.values.apply(changes)
}

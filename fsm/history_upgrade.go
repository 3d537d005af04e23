// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/deucaliondb/deucalion/internal/coordination/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// savePastDeletes copies the delete log into the key-value store when a cluster with a bucket
// reaches entry.LevelOwnership. Earlier levels forgot a delete as soon as the blocks were
// rewritten, but the replaced blocks are now reviewed, and must not bring deleted samples back.
func (f *FSM) savePastDeletes() {
	// Every earlier version with a bucket has written the upload position.
	if !kv.UploadPosition.Exists(f) {
		return
	}
	var changes kv.Changes
	for _, d := range f.deletes.list {
		kv.HistoryPastDeletes.Set(&changes, kv.HexID(d.Index), d.Payload)
	}
	if f.deletes.since == 0 {
		kv.HistoryPastComplete.Set(&changes, kv.Marker{})
	}
	f.values.apply(changes)
}

// PastDeletes returns the deletes from before entry.LevelOwnership in log order, and whether they
// are all that the cluster ever applied. The caller deletes the keys once it has recorded them.
func (f *FSM) PastDeletes() (deletes []Change, complete bool, keys []string, err error) {
	for _, item := range kv.HistoryPastDeletes.List(f) {
		key := kv.HistoryPastDeletes.Key(item.ID).Name()
		keys = append(keys, key)
		if key == kv.HistoryPastComplete.Name() {
			complete = true
			continue
		}
		c, err := DecodeChange(kv.HistoryChanges.Key(item.ID).Name(), item.Value)
		if err != nil {
			return nil, false, nil, err
		}
		// Skip the internal deletes of lowerCutoff, which only remove samples that retention had
		// dropped.
		matchesAll := len(c.Selectors) == 1 && len(c.Selectors[0]) == 1 && c.Selectors[0][0].Value == ".*"
		if c.Mint != storage.NoTime || !matchesAll {
			deletes = append(deletes, c)
		}
	}
	return deletes, complete, keys, nil
}

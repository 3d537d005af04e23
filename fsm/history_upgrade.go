// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"strings"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	pastPrefix   = HistoryPrefix + "past/"
	pastComplete = pastPrefix + "complete"
	// uploadPosition is the one value that every earlier version with a bucket has written.
	uploadPosition = "ship/until"
)

// savePastDeletes copies the delete log into the key-value store when a cluster with a bucket
// reaches entry.LevelOwnership. Earlier levels forgot a delete as soon as the blocks were
// rewritten, but the replaced blocks are now reviewed, and must not bring deleted samples back.
func (f *FSM) savePastDeletes() {
	if f.Value(uploadPosition) == nil {
		return
	}
	put := map[string][]byte{}
	for _, d := range f.deletes.list {
		put[fmt.Sprintf("%s%016x", pastPrefix, d.Index)] = d.Payload
	}
	if f.deletes.since == 0 {
		put[pastComplete] = []byte{1}
	}
	f.values.put(put)
}

// PastDeletes returns the deletes from before entry.LevelOwnership in log order, and whether they
// are all that the cluster ever applied. The caller deletes the keys once it has recorded them.
func (f *FSM) PastDeletes() (deletes []Change, complete bool, keys []string, err error) {
	values := f.Values(pastPrefix)
	keys = entry.SortedKeys(values)
	for _, key := range keys {
		if key == pastComplete {
			complete = true
			continue
		}
		c, err := DecodeChange(HistoryChange+strings.TrimPrefix(key, pastPrefix), values[key])
		if err != nil {
			return nil, false, nil, err
		}
		// Skip the internal deletes of lowerCutoff, which only remove samples that retention had
		// dropped.
		if internal := c.Mint == storage.NoTime && len(c.Selectors) == 1 && len(c.Selectors[0]) == 1 && c.Selectors[0][0].Value == ".*"; !internal {
			deletes = append(deletes, c)
		}
	}
	return deletes, complete, keys, nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Found is a snapshot that may be corrupt.
type Found struct {
	Dir         string // The output of fsm.Snapshot.Persist.
	Index, Term uint64
	Taken       time.Time
	Quarantined bool
	Servers     []raft.Server // Nil if meta.json is unreadable.
}

// Find lists the snapshots in the data directory dir, including quarantined ones, oldest first.
// Unlike Open, it neither verifies nor changes anything.
func Find(dir string) (all []Found, _ error) {
	dir = filepath.Join(dir, "snapshots-raft")
	es, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	for _, e := range es {
		name, quarantined := strings.CutSuffix(e.Name(), durable.CorruptSuffix)
		id, ok := parseSnapshotID(name)
		if !ok {
			continue
		}
		f := Found{
			Dir: filepath.Join(dir, e.Name(), dataName), Index: id.index, Term: id.term,
			Taken: time.UnixMilli(id.msec), Quarantined: quarantined,
		}
		var meta storedSnapshot
		if line, err := durable.ReadLine(filepath.Join(dir, e.Name(), metaName)); err == nil && json.Unmarshal(line, &meta) == nil {
			f.Servers = meta.Raft.Configuration.Servers
		}
		all = append(all, f)
	}
	slices.SortFunc(all, func(a, b Found) int { return cmp.Or(cmp.Compare(a.Index, b.Index), a.Taken.Compare(b.Taken)) })
	return all, nil
}

// KeepAll cancels DropAfter, QuarantineUnchecked and a pending rebuild for the data directory dir.
func KeepAll(dir string) error {
	return errors.Join(durable.Remove(filepath.Join(dir, dropAfterName)), durable.Remove(filepath.Join(dir, differsName)), CancelRebuild(dir))
}

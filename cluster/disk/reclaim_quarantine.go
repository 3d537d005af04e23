// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

import (
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// repairsFile records when each quarantined file was replaced, so that restarts do not postpone its
// deletion. If the record is lost, the wait starts over.
const repairsFile = "repair-times"

// Repair is the progress of a node in replacing its corrupt Raft state.
type Repair struct {
	CaughtUp   bool // With a leader, since the node started.
	Recovering bool // The node has not regained its vote.
	// The highest indexes of an intact and of a quarantined snapshot.
	IntactSnapshot, CorruptSnapshot uint64
}

// Complete reports whether the quarantined files have an intact replacement, both loaded and on disk.
func (r Repair) Complete() bool {
	rejoined := r.CaughtUp && !r.Recovering
	replacedOnDisk := r.IntactSnapshot >= r.CorruptSnapshot
	return rejoined && replacedOnDisk
}

// Quarantine deletes corrupt Raft state some time after its repair. A quarantined snapshot links
// every block, so it would grow into a second copy of the database as the blocks are replaced.
type Quarantine struct {
	Dir    string // The data directory.
	Logger *slog.Logger

	repaired, saved map[string]time.Time // By path. Nil until the first call of Expire.
}

// Expire deletes those of the quarantined paths that were first passed to it at least keep ago. The
// paths are relative to q.Dir. It must only be called while the Repair is complete.
func (q *Quarantine) Expire(paths []string, now time.Time, keep time.Duration) (err error) {
	if q.repaired == nil {
		q.load()
	}
	remaining := map[string]time.Time{}
	for _, path := range paths {
		name := filepath.Join(q.Dir, path)
		if _, err := os.Lstat(name); errors.Is(err, os.ErrNotExist) {
			continue
		}
		since, known := q.repaired[path]
		clockWentBack := since.After(now)
		if !known || clockWentBack {
			since = now
			q.Logger.Info("Quarantined Raft state has been replaced, and will be deleted after the undo window", "path", name, "at", now.Add(keep))
		}
		remaining[path] = since
		expired := now.Sub(since) >= keep
		if expired {
			q.Logger.Info("Deleting quarantined Raft state", "path", name, "repaired", since)
			err = errors.Join(err, os.RemoveAll(name), durable.SyncDir(filepath.Dir(name)))
		}
	}
	q.repaired = remaining
	return errors.Join(err, q.save())
}

func (q *Quarantine) load() {
	line, err := durable.ReadLine(filepath.Join(q.Dir, repairsFile))
	if err == nil && json.Unmarshal(line, &q.saved) == nil {
		q.repaired = q.saved
	}
}

func (q *Quarantine) save() error {
	if maps.EqualFunc(q.repaired, q.saved, time.Time.Equal) {
		return nil
	}
	line, err := json.Marshal(q.repaired)
	if err != nil {
		return err
	}
	if err := durable.ReplaceLine(filepath.Join(q.Dir, repairsFile), line); err != nil {
		return err
	}
	q.saved = q.repaired
	return nil
}

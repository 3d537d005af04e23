// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// The merge must not undo a delete, even if the node was down at the time. So the store records the
// log index of the last delete that its samples reflect, and the cluster remembers the later ones
// for as long as the store exists.

// lastDeletePrefix starts the name of an empty file, which ends with that index. Unlike content, a
// name cannot be torn, so the file is safe to create without a sync that would delay alerts.
const lastDeletePrefix = "last-delete-"

func (db *DB) lastDeleteFile(index uint64) string {
	return filepath.Join(db.opts.Dir, lastDeletePrefix+strconv.FormatUint(index, 10))
}

// loadLastDelete reads the record of an earlier process. A store without samples starts at the given
// index. It must be called before the store is shared.
func (db *DB) loadLastDelete(current uint64) error {
	if !db.isUnread.Load() {
		db.lastDelete.Store(current)
		return nil
	}
	entries, err := os.ReadDir(db.opts.Dir)
	if err != nil {
		return err // The index stays 0, so every delete applies.
	}
	for _, e := range entries {
		digits, found := strings.CutPrefix(e.Name(), lastDeletePrefix)
		index, err := strconv.ParseUint(digits, 10, 64)
		if found && err == nil {
			db.lastDelete.Store(index)
			return nil
		}
	}
	db.lacksLastDelete.Store(true)
	return nil
}

// writeLastDelete replaces the record, without a sync. All deletes up to index must be durable. Calls
// must not overlap.
func (db *DB) writeLastDelete(index uint64) (changed bool, _ error) {
	name := db.lastDeleteFile(index)
	if _, err := os.Stat(name); err == nil || db.lacksLastDelete.Load() {
		return false, nil
	}
	if err := os.MkdirAll(db.opts.Dir, 0o777); err != nil {
		return false, err
	}
	entries, err := os.ReadDir(db.opts.Dir)
	if err != nil {
		return false, err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), lastDeletePrefix) {
			return true, os.Rename(filepath.Join(db.opts.Dir, e.Name()), name)
		}
	}
	return true, os.WriteFile(name, nil, 0o666)
}

// saveLastDelete is like writeLastDelete, but durable.
func (db *DB) saveLastDelete(index uint64) error {
	changed, err := db.writeLastDelete(index)
	isDurable := db.lastDeleteSynced && !changed
	if err != nil || isDurable || db.lacksLastDelete.Load() {
		return err
	}
	// The file may be from an earlier call of writeLastDelete.
	err = errors.Join(durable.SyncFile(db.lastDeleteFile(index)), durable.SyncDir(db.opts.Dir))
	db.lastDeleteSynced = err == nil
	return err
}

// applyDeletes applies the cluster's new deletes to db. db.upkeep must be held.
func (db *DB) applyDeletes() (err error) {
	if db.lacksLastDelete.Load() {
		db.skipReplayedDeletes()
		return nil
	}
	// One log entry can cause several deletes, so only entries that are fully applied count.
	applied, _ := db.opts.FSM.Applied()
	missed, complete := db.opts.FSM.DeletesAfter(db.lastDelete.Load())
	for len(missed) > 0 && missed[len(missed)-1].Index > applied {
		missed = missed[:len(missed)-1]
	}
	if len(missed) == 0 {
		return nil
	}
	p := db.parts.Load()
	for _, b := range p.blocks {
		err = errors.Join(err, applyEach(missed, &b.lastDelete, b.delete))
	}
	for _, t := range p.tables {
		err = errors.Join(err, applyEach(missed, &t.lastDelete, func(ctx context.Context, mint, maxt int64, ms ...*labels.Matcher) error {
			t.hasDeleted.Store(t.hasLog() && t.numSeries.Load() > 0 || t.hasDeleted.Load())
			_, err := db.remove(ctx, t, mint, maxt, ms...)
			return err
		}))
	}
	if err == nil && complete && !db.isUnread.Load() {
		db.lastDelete.Store(missed[len(missed)-1].Index)
	}
	return err
}

// deleteToRecord returns the index of the last delete that the files reflect. A delete does not reach
// the log, so it counts only once the table has been flushed. db.saving must be held.
func (db *DB) deleteToRecord() uint64 {
	applied := db.lastDelete.Load() // First, because a table is marked before this index rises.
	if !slices.ContainsFunc(db.parts.Load().tables, func(t *table) bool { return t.hasDeleted.Load() }) {
		db.durableDelete = applied
	}
	return db.durableDelete
}

type deleteFunc func(ctx context.Context, mint, maxt int64, matchers ...*labels.Matcher) error

// applyEach applies the deletes after the log index *last, and advances it.
func applyEach(deletes []snapshot.Delete, last *uint64, remove deleteFunc) error {
	after := *last
	for _, logged := range deletes {
		if logged.Index <= after {
			continue
		}
		if err := applyDelete(logged.Payload, remove); err != nil {
			*last = min(*last, logged.Index-1) // One log entry can cause several deletes.
			return err
		}
		*last = logged.Index
	}
	return nil
}

func applyDelete(payload []byte, remove deleteFunc) error {
	decoded, err := entry.Decode(entry.KindDelete, payload, nil)
	if err != nil {
		return err
	}
	d := decoded.(entry.Delete)
	if len(d.Except) > 0 {
		return nil // Only a retention policy has exceptions, and it applies to the merge anyway.
	}
	for _, matchers := range d.Selectors {
		if err := remove(context.Background(), d.Mint, d.Maxt, matchers...); err != nil {
			return err
		}
	}
	return nil
}

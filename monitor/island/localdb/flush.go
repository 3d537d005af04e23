// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/storage/compaction"
)

// All functions in this file, except for Flush, need db.upkeep to be held.

// flushIfDue flushes the tables that should be. hasEnded is the result of endedSeriesAreInTheWay.
func (db *DB) flushIfDue(ctx context.Context, hasEnded bool) error {
	// A table with a log may be flushed on a low disk, because its blocks replace that log.
	frozen := db.parts.Load().frozen()
	if len(frozen) > 0 && !frozen[0].hasLog() && !db.mayUseDisk() {
		return nil
	}
	if err := db.flushFrozen(ctx); err != nil {
		return err
	}
	t := db.parts.Load().active()
	var err error
	switch {
	case t.isLogging.Load():
		if hasEnded || db.isDue(t) {
			err = db.rotate(true)
		}
	case db.mayStartLog():
		err = db.rotate(true)
	case t.hasLog() && (t.hasDeleted.Load() || t.sampleBytes.Load() > db.keptBytes()):
		err = db.WithSpace(ctx, func(context.Context) error { return db.rotate(false) })
	}
	if err != nil {
		return err
	}
	return db.flushFrozen(ctx)
}

// isDue reports whether the active table should be flushed, if the disk has space.
func (db *DB) isDue(t *table) bool {
	if t.numSeries.Load() == 0 {
		return false
	}
	isFull := t.sampleBytes.Load() >= db.flushBytes(t)
	if !db.opts.IsGrowing() { // The replicated memtable needs its memory back.
		return isFull || t.hasDeleted.Load() || IsHalfFull(db.opts.FSM.Memory())
	}
	hasWindowEnded := WindowOf(time.Now().UnixMilli()) > WindowOf(t.created.UnixMilli())
	return isFull || t.hasDeleted.Load() || hasWindowEnded
}

// Flush writes the samples that a restart would not find to blocks, as far as they fit, because a
// restart with other flags is one way to end a shortage. It has no deadline, because the newest windows
// survive if the process is killed.
func (db *DB) Flush() error {
	db.upkeep.Lock()
	defer db.upkeep.Unlock()
	p := db.parts.Load()
	t := p.active()
	isLogged := !t.hasUnlogged.Load() && !t.hasDeleted.Load()
	if isLogged && len(p.frozen()) == 0 {
		return nil
	}
	db.diskFailedAt = time.Time{} // This is the last attempt.
	err := db.complete()
	if err == nil && !isLogged {
		err = db.rotate(false)
	}
	if err != nil {
		return err
	}
	return errors.Join(db.flushFrozen(context.Background()), db.Save())
}

// rotate freezes the active table, and begins another.
func (db *DB) rotate(withLog bool) (err error) {
	p, next := *db.parts.Load(), db.newTable()
	previous := p.active()
	defer previous.isLogging.Store(false) // Also after an error, so that trim bounds its size.
	if withLog {
		db.saving.Lock()
		_, err = db.writeLastDelete(db.deleteToRecord()) // No sample may reach the disk before this record.
		db.saving.Unlock()
	}
	if err != nil {
		return err
	}
	db.expectReturn(previous)
	db.rotatedAt = time.Now()
	db.writing.Lock()
	defer db.writing.Unlock()
	if withLog {
		next.log, err = db.startLog()
	}
	if err != nil {
		return err
	}
	next.isLogging.Store(withLog)
	p.tables = append(slices.DeleteFunc(slices.Clone(p.tables), (*table).isUnused), next)
	db.parts.Store(&p)
	return nil
}

// flushFrozen replaces the frozen tables with blocks.
func (db *DB) flushFrozen(ctx context.Context) error {
	for _, t := range db.parts.Load().frozen() {
		for _, partition := range slices.Backward(t.Partitions()) {
			window := partition * compaction.Partition // Partitions and windows are the same.
			if window >= min(t.flushedFrom, db.mergedFrom.Load()) {
				continue
			}
			if err := db.writeBlock(ctx, &parts{tables: []*table{t}}, window, t.lastDelete); err != nil {
				return err
			}
			t.flushedFrom = window
		}
		if err := db.retireOldest(); err != nil {
			return err
		}
	}
	return nil
}

// retireOldest drops the oldest table and its log.
func (db *DB) retireOldest() error {
	db.saving.Lock()
	defer db.saving.Unlock()
	p := *db.parts.Load()
	t := p.tables[0]
	p.tables = slices.Clone(p.tables[1:])
	if t.hasLog() {
		_ = t.log.close() // Its samples are in blocks.
		var next *logRange
		for _, later := range slices.Backward(p.tables) {
			if later.hasLog() {
				next = later.log
			}
		}
		if err := db.truncateLog(next); err != nil {
			return err
		}
	}
	db.parts.Store(&p)
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

func (db *DB) diskBudget() *diskbudget.Budget { return db.opts.FSM.Storage().DiskBudget() }

// tableBytes returns the most space that the tables need as blocks.
func (db *DB) tableBytes() (bytes int64) {
	for _, t := range db.parts.Load().tables {
		bytes += t.seriesBytes.Load() + t.sampleBytes.Load() + t.LabelBytes()
	}
	return bytes
}

// WithSpace runs write, which copies samples of db into a block, within the disk budget.
func (db *DB) WithSpace(ctx context.Context, write func(context.Context) error) error {
	maxBytes := db.tableBytes()
	for _, b := range db.parts.Load().blocks {
		maxBytes += b.Size()
	}
	return db.diskBudget().ReserveWhileAtMost(ctx, diskbudget.Import, maxBytes, write)
}

// mayUseDisk reports whether new samples may go to the disk. The space below --storage.min-free is
// for ending a shortage. During one, the store also leaves space for its own merge.
func (db *DB) mayUseDisk() bool {
	const mergeCopies = 2 // The block of a window, and the working copy of its import.
	_, low := db.diskBudget().Free()
	if low || db.isUnread.Load() {
		return false
	}
	return !db.opts.Shortage() || db.diskBudget().Available() > mergeCopies*db.windowBytes()
}

// windowBytes estimates the size of the largest window.
func (db *DB) windowBytes() int64 {
	byWindow, largest := map[int64]int64{}, int64(0)
	for _, b := range db.parts.Load().blocks {
		window := WindowOf(b.MinTime())
		byWindow[window] += b.Size()
		largest = max(largest, byWindow[window])
	}
	return largest + durable.Size(db.logDir())
}

// mayStartLog is like mayUseDisk, and also requires the space to flush the samples that are not logged.
func (db *DB) mayStartLog() bool {
	isLogged := !db.parts.Load().active().hasUnlogged.Load()
	return db.mayUseDisk() && (isLogged || db.diskBudget().Available() >= 2*db.tableBytes())
}

func (db *DB) warnOfMemory() {
	db.opts.Logger.Warn("The disk is low or failing, so island mode keeps new samples in memory; a crash loses them")
}

// Maintain follows the memory, the disk space and the cluster's deletes, and repairs corruption. It
// must be called about once per second.
func (db *DB) Maintain(ctx context.Context) error {
	db.upkeep.Lock()
	defer db.upkeep.Unlock()
	if db.writeFailed.Swap(false) {
		db.diskFailedAt = time.Now()
	}
	var loadErr error
	if time.Since(db.diskFailedAt) >= retryDelay {
		loadErr = db.load()
	}
	if time.Since(db.rotatedAt) >= returnTime {
		db.returning.Store(&seriesUsage{})
	}
	active := db.parts.Load().active()
	if active.isLogging.Load() && !db.mayUseDisk() {
		active.isLogging.Store(false)
		db.warnOfMemory()
	}
	deleteErr := db.applyDeletes()
	obsolete := obsoleteBlocks(db.parts.Load().blocks, db.mergedFrom.Load(), time.Now().UnixMilli())
	err := errors.Join(loadErr, deleteErr, db.removeBlocks(obsolete))
	hasEnded := db.endedSeriesAreInTheWay()
	if time.Since(db.diskFailedAt) >= retryDelay && !db.isUnread.Load() {
		err = errors.Join(err, db.noteDiskFailure(db.flushIfDue(ctx, hasEnded)))
		err = errors.Join(err, db.noteDiskFailure(db.salvageCorruptBlocks(ctx)))
		if err == nil && db.opts.IsGrowing() && db.parts.Load().active().isLogging.Load() {
			err = db.noteDiskFailure(db.compact(ctx))
		}
	}
	return errors.Join(err, db.trim(ctx, hasEnded))
}

// Complete makes db return all of its samples, except for the deleted ones.
func (db *DB) Complete() error {
	missed, _ := db.opts.FSM.DeletesAfter(db.lastDelete.Load())
	if len(missed) == 0 && !db.isUnread.Load() && !db.lacksLastDelete.Load() {
		return nil // Readers must not wait for a flush.
	}
	db.upkeep.Lock()
	defer db.upkeep.Unlock()
	return db.complete()
}

func (db *DB) complete() error {
	if err := db.load(); err != nil {
		return err
	}
	return db.applyDeletes()
}

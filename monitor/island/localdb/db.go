// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package localdb stores the samples of island mode until the island merge.
//
// New samples go to a memtable that shares its labels with the replicated state (table.go),
// and to a write-ahead log (wal.go). At the end of a window, or when the memtable is full,
// it is flushed to one block per window (flush.go).
//
// Its files in Options.Dir are:
//
//	samples/       the blocks and the write-ahead log, in the layout of a tsdb.DB
//	writers        the target or rule group that has written each series (writers.Log)
//	last-delete-N  the log index of the last delete that the samples reflect (deletes.go)
//
// While the disk is low or fails, nothing is logged, and the memtable drops its oldest samples instead
// of being flushed (trim.go). A crash then loses it. A graceful shutdown flushes it, newest
// samples first, as far as that leaves half of --storage.min-free.
//
// A corrupt block loses only its unreadable samples (salvage.go).
package localdb

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
)

const (
	// Window is the time range of a block, and of one import of a merge.
	Window = 2 * time.Hour
	// Retention is the retention time of a DB. A longer outage loses its oldest samples.
	Retention = 60 * 24 * time.Hour
	// NothingMerged is the result of MergedFrom before the first window.
	NothingMerged = math.MaxInt64
	// retryDelay is the delay after a failure of the disk. Loading and flushing can be slow.
	retryDelay = 10 * time.Second
)

// ErrRetryDelay means that reading the samples on the disk has failed a moment ago.
var ErrRetryDelay = errors.New("cannot open the samples on the disk yet")

// WindowOf returns the start of the window that contains t.
func WindowOf(t int64) int64 { return time.UnixMilli(t).Truncate(Window).UnixMilli() }

// Options configures a DB. All fields are required.
type Options struct {
	Dir             string
	FSM             *fsm.FSM    // Has the labels, the deletes, the disk budget and the memory limits.
	StartTimestamps bool        // See fsm.Options.
	Shortage        func() bool // See disk.Monitor.Shortage.
	HasCaughtUp     func() bool // See cluster.Node.HasCaughtUp.
	IsGrowing       func() bool // Reports whether the node is in island mode.
	// Failed reports an error that does not stop the DB. err may be nil.
	Failed  func(msg string, err error)
	Dropped prometheus.Counter // Counts the samples that do not fit, or are corrupt.
	Logger  *slog.Logger
}

// DB holds the samples of an island and their writers. Safe for concurrent use.
//
// Locks are acquired in the order upkeep, saving, writing, opening.
type DB struct {
	Writers writers.Log

	opts        Options
	parts       atomic.Pointer[parts] // Replaced only while upkeep is held.
	mergedFrom  atomic.Int64
	isUnread    atomic.Bool                 // Whether the disk has samples that are not among the parts.
	isClosing   atomic.Bool                 // Whether the store waits for its last queriers.
	writeFailed atomic.Bool                 // Whether a write to the log has failed since the last Maintain.
	refused     atomic.Int64                // The fewest new series that a refused write has wanted.
	returning   atomic.Pointer[seriesUsage] // See expectReturn.

	// Each delete up to the log index lastDelete precedes the samples, or has been applied to them.
	lastDelete      atomic.Uint64
	lacksLastDelete atomic.Bool // See migrate.go.

	upkeep       sync.Mutex // Serializes the changes of the parts, and protects the next four fields.
	diskFailedAt time.Time
	trimmedAt    time.Time
	countedAt    time.Time // When the ended series were last counted.
	rotatedAt    time.Time

	saving           sync.Mutex // Serializes the syncs, and protects the next two fields.
	durableDelete    uint64     // See deleteToRecord.
	lastDeleteSynced bool

	writing sync.Mutex           // Held by the writer of any table. Protects lastRef.
	lastRef chunks.HeadSeriesRef // The highest series reference in the log.

	opening sync.RWMutex // Held for reading while a querier opens the parts, so that no block closes.
}

// parts is an immutable list of what holds the samples. Several parts may have the same sample.
type parts struct {
	blocks []*block
	tables []*table // Oldest first. The last one is active, and the others wait for their flush.
}

func (p *parts) active() *table   { return p.tables[len(p.tables)-1] }
func (p *parts) frozen() []*table { return p.tables[:len(p.tables)-1] }

// Open opens or creates a DB. Files that it cannot read do not stop it, because alerting comes
// first.
func Open(o Options) *DB {
	db := &DB{opts: o}
	db.mergedFrom.Store(NothingMerged)
	db.returning.Store(&seriesUsage{})
	db.parts.Store(&parts{tables: []*table{db.newTable()}})
	_, err := os.Stat(db.samplesDir())
	db.isUnread.Store(!errors.Is(err, os.ErrNotExist))
	o.Failed("Cannot read which deletes the local store of island mode reflects", db.loadLastDelete(o.FSM.LastDelete()))
	db.durableDelete = db.lastDelete.Load()
	o.Failed("Cannot read all writers of island mode; the island merge may keep some duplicates", db.Writers.Load(db.writersFile()))

	err = db.load()
	if err == nil && db.mayStartLog() {
		err = db.noteDiskFailure(db.rotate(true))
	}
	o.Failed("Cannot open the local store of island mode on the disk", err)
	if !db.parts.Load().active().isLogging.Load() {
		db.warnOfMemory()
	}
	return db
}

// load adds the samples of an earlier process to the parts. db.upkeep must be held once db is shared.
func (db *DB) load() error {
	if !db.isUnread.Load() {
		return nil
	}
	if time.Since(db.diskFailedAt) < retryDelay {
		return ErrRetryDelay
	}
	found, err := db.openBlocks(db.samplesDir(), spillDir(db.opts.Dir))
	var replayed *table
	if err == nil {
		replayed, err = db.replay(replayFloor(found))
	}
	if err != nil {
		return db.noteDiskFailure(fmt.Errorf("read %s: %w", db.samplesDir(), errors.Join(err, closeBlocks(found))))
	}
	db.writing.Lock()
	defer db.writing.Unlock()
	tables := slices.DeleteFunc(slices.Clone(db.parts.Load().tables), (*table).isUnused)
	db.parts.Store(&parts{blocks: found, tables: slices.Insert(tables, 0, replayed)})
	db.isUnread.Store(false)
	return nil
}

// noteDiskFailure returns err, and delays the next use of the disk unless it is nil.
func (db *DB) noteDiskFailure(err error) error {
	if err != nil {
		db.diskFailedAt = time.Now()
	}
	return err
}

func (db *DB) samplesDir() string  { return filepath.Join(db.opts.Dir, "samples") }
func (db *DB) logDir() string      { return filepath.Join(db.samplesDir(), "wal") }
func (db *DB) writersFile() string { return filepath.Join(db.opts.Dir, "writers") }

// LastDelete returns the log index up to which the samples reflect the cluster's deletes.
func (db *DB) LastDelete() uint64 { return db.lastDelete.Load() }

// MergedFrom returns the time from which the samples are merged.
func (db *DB) MergedFrom() int64 { return db.mergedFrom.Load() }

// SetMergedFrom records that the samples from t on are merged, so that their blocks are deleted.
func (db *DB) SetMergedFrom(t int64) { db.mergedFrom.Store(t) }

// Save makes the logged samples durable.
func (db *DB) Save() error {
	p := db.parts.Load()
	if len(p.blocks) == 0 && !slices.ContainsFunc(p.tables, (*table).hasLog) {
		return nil
	}
	return db.save()
}

// save syncs the writers, then the log, and then records which deletes the samples reflect.
func (db *DB) save() error {
	db.saving.Lock()
	defer db.saving.Unlock()
	lastDelete := db.deleteToRecord()
	if err := db.Writers.Save(db.writersFile()); err != nil {
		return err
	}
	for _, t := range db.parts.Load().tables {
		if err := t.log.sync(); err != nil {
			return err
		}
	}
	return db.saveLastDelete(lastDelete)
}

// MarkClosing records that Close waits only for the open queriers, so that the read budget aborts
// those with a long response.
func (db *DB) MarkClosing() { db.isClosing.Store(true) }

// Close drops the samples that are only in memory. All appenders and queriers must have been closed.
func (db *DB) Close() error {
	p := db.parts.Load()
	err := closeBlocks(p.blocks)
	for _, t := range p.tables {
		err = errors.Join(err, t.log.close())
	}
	return err
}

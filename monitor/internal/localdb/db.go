// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package localdb stores the samples of island mode until the island merge. It has two tiers: a
// tsdb.DB on the disk, and a tsdb.Head in memory for the time when the disk is low or fails.
//
// Its files in Options.Dir are:
//
//	samples/       a tsdb.DB
//	spilled/       copies of the samples in memory (see spill.go)
//	writers        the target or rule group that has written each series (see package writers)
//	last-delete-N  the log index of the last delete that the samples reflect (see deletes.go)
//
// The tier in memory may take half of the memory for samples, and drops its oldest samples beyond
// that (upkeep.go). A crash loses it, unless the disk had space for a copy. A graceful shutdown
// copies it, newest samples first, as far as that leaves half of --storage.min-free.
package localdb

import (
	"errors"
	"log/slog"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/internal/writers"
)

const (
	// Window is the time range of a block, and of one import of a merge.
	Window = 2 * time.Hour
	// NothingMerged is the result of MergedFrom before the first window.
	NothingMerged = math.MaxInt64
	// RetryDelay is the delay after a failure to open. Opening can be slow, and the disk may be full.
	RetryDelay = 10 * time.Second
)

// ErrRetryDelay means that opening the disk tier has failed less than RetryDelay ago.
var ErrRetryDelay = errors.New("cannot open the samples on the disk yet")

// WindowOf returns the start of the window that contains t.
func WindowOf(t int64) int64 { return time.UnixMilli(t).Truncate(Window).UnixMilli() }

// Options configures a DB. All fields are required.
type Options struct {
	Dir             string
	MemoryDir       string      // An empty directory for the memory tier.
	FSM             *fsm.FSM    // Has the deletes, the disk budget and the memory limits.
	StartTimestamps bool        // See fsm.Options.
	Shortage        func() bool // See cluster.Node.DiskShortage.
	HasCaughtUp     func() bool // See cluster.Node.HasCaughtUp.
	IsGrowing       func() bool // Reports whether the node is in island mode.
	// Failed reports an error that does not stop Open. err may be nil.
	Failed  func(msg string, err error)
	Dropped prometheus.Counter // Counts the samples that do not fit.
	Logger  *slog.Logger
}

// DB holds the samples of an island and their writers. Safe for concurrent use.
type DB struct {
	tiers
	Writers writers.Log

	opts        Options
	meter       headMeter
	mergedFrom  atomic.Int64
	writeFailed atomic.Bool  // Whether a commit has failed.
	refused     atomic.Int64 // The fewest new series that a refused write has wanted since the last trim.

	// Each delete up to the log index lastDelete precedes the samples, or has been applied to them.
	lastDelete      atomic.Uint64
	lacksLastDelete atomic.Bool // See migrate.go.
	// lastDeleteSynced is used only by saveLastDelete.
	lastDeleteSynced bool

	upkeep        sync.Mutex // Serializes the changes of the tiers, and protects the next three fields.
	trimmedAt     time.Time
	diskFailedAt  time.Time // When opening the disk tier last failed.
	spillFailedAt time.Time
	saving        sync.Mutex // Serializes Save.
}

// Open opens or creates a DB. Files that it cannot read do not stop it, because alerting comes first.
func Open(o Options) (*DB, error) {
	db := &DB{opts: o, trimmedAt: time.Now()}
	db.mergedFrom.Store(NothingMerged)
	o.Failed("Cannot read which deletes the local store of island mode reflects", db.loadLastDelete(o.FSM.LastDelete()))
	o.Failed("Cannot read all writers of island mode; the island merge may keep some duplicates", db.Writers.Load(db.writersFile()))
	if db.mayUseDisk() || db.hasUnopenedSamples() {
		o.Failed("Cannot open the local store of island mode on the disk", db.openDisk())
	}
	if err := db.chooseTier(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

func (db *DB) samplesDir() string  { return filepath.Join(db.opts.Dir, "samples") }
func (db *DB) writersFile() string { return filepath.Join(db.opts.Dir, "writers") }

// LastDelete returns the log index up to which the samples reflect the cluster's deletes.
func (db *DB) LastDelete() uint64 { return db.lastDelete.Load() }

// MergedFrom returns the time from which the samples are merged.
func (db *DB) MergedFrom() int64 { return db.mergedFrom.Load() }

// SetMergedFrom records that the samples from t on are merged, so that their blocks are deleted.
func (db *DB) SetMergedFrom(t int64) { db.mergedFrom.Store(t) }

// Save makes the samples of the disk tier durable.
// It syncs the writers, then the samples, and then records which deletes those reflect.
func (db *DB) Save() error {
	if db.disk.Load() == nil {
		return nil
	}
	db.saving.Lock()
	defer db.saving.Unlock()
	lastDelete := db.lastDelete.Load()
	if err := db.Writers.Save(db.writersFile()); err != nil {
		return err
	}
	if err := db.disk.Load().syncWAL(); err != nil {
		return err
	}
	return db.saveLastDelete(lastDelete)
}

// Close drops the memory tier. All appenders and queriers must have been closed.
func (db *DB) Close() error { return closeEach(db.all()) }

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/exemplars"
	"github.com/deucaliondb/deucalion/fsm/refusals"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/fsm/table"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage"
)

// Options configure an FSM.
type Options struct {
	// Dir is the data directory. The FSM owns live/ (emptied by Open) and
	// snapshots/ (user snapshots) in it.
	Dir string
	// Storage tunes the tiers; its Dir, Logger and Registerer are set by Open.
	Storage    storage.Options
	Logger     *slog.Logger
	Registerer prometheus.Registerer // nil: metrics are not exported
	// StartTimestamps keeps those of samples that are written on this node. What is in the log counts on all nodes, whatever this says.
	StartTimestamps bool
	// Level makes the state machine know no more than a binary of that level did;
	// 0 means Level. For tests of upgrades.
	Level uint32

	classes uint64 // see table
}

// FSM is the state machine. See the package comment for who may call what.
type FSM struct {
	opts    Options
	metrics *metrics
	store   *storage.Store

	// Parts with methods of their own.
	*health
	applied
	values
	positions
	terms
	*exemplars.Ring
	*metadataMap
	*tasks
	*digests
	population
	codec
	stamps
	importing
	sums *table.Sums

	// Logical state. The applier writes it; what others read is atomic.
	settings           atomic.Pointer[entry.Settings]
	maxT               atomic.Int64        // largest timestamp accepted, or storage.NoTime
	minValidTime       int64               // horizon(maxT, cutoff, window), kept up to date
	storedTo           int64               // up to here a series may have samples above its newest timestamp: it was dropped, or they were imported
	requestIDs         recentMap[struct{}] // ids of deletes and imports that were applied
	deletes            deleteLog           // the deletes themselves
	droppedSinceFreeze int64               // series that deletes have dropped since they last froze the memtable; no part of the replicated state
	refusals           refusals.Log

	// erasures counts entries that have removed samples. A proposer that finds it
	// unchanged after waiting for an index knows that what it saw before is still
	// there at that index.
	erasures atomic.Uint64

	decodeBuf  entry.Append    // decoding buffer, the applier's own
	resolveBuf []*table.Series // series of the known samples of the entry, the applier's own

	batches sync.Pool // of *Batch

	ctx        context.Context // ends with Close
	cancel     context.CancelFunc
	background sync.WaitGroup // tasks, digests and cardinalityLoop
}

// Open empties <Dir>/live and opens a state machine with the state of the
// snapshot directory from, or with an empty one if from is "". The snapshot must
// be on the same file system as Dir, and is not changed.
func Open(o Options, from string) (*FSM, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if err := removeUnfinishedSnapshots(filepath.Join(o.Dir, "snapshots")); err != nil {
		o.Logger.Warn("Removing unfinished user snapshots", "err", err)
	}
	made, err := openSnapshotLedger(o.Dir)
	if err != nil {
		return nil, err
	}
	so := o.Storage
	f := &FSM{opts: o, codec: codec{cmp.Or(o.Level, entry.Level)}, health: newHealth(o.Logger), sums: table.NewSums()}
	so.Dir, so.Logger, so.Registerer = filepath.Join(o.Dir, "live"), o.Logger, o.Registerer
	so.OnDamage, so.OnWriteError = f.noteDamage, f.NoteWriteError
	so.Newer = func() bool { return f.Settings().MinVersion >= entry.LevelStarts }
	if f.store, err = storage.Open(so); err != nil {
		return nil, fmt.Errorf("open storage: %w", err)
	}
	f.batches.New = func() any { return &Batch{} }
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.applied.closed = f.ctx.Done()
	f.table.Store(table.New(f.sums, o.classes))
	f.limit.Store(&SeriesLimit{})
	f.Ring = exemplars.New(o.Registerer)
	f.metadataMap = &metadataMap{}
	f.restoreTables(&snapshot.State{Header: snapshot.Header{MaxT: storage.NoTime, StoredTo: storage.NoTime, MetadataSince: storage.NoTime}})
	f.tasks = &tasks{f: f, ledger: made, open: map[*job[error]]string{}}
	f.digests = &digests{f: f}
	f.metrics = newMetrics(o.Registerer, f)
	f.background.Go(func() { f.cardinalityLoop(f.ctx) })
	if from == "" {
		return f, nil
	}
	if err := f.Restore(from); err != nil {
		return nil, fmt.Errorf("restore %s: %w", from, errors.Join(err, f.Close()))
	}
	return f, nil
}

// Close stops the FSM's goroutines and waits for them. No Apply may run.
func (f *FSM) Close() error {
	f.cancel()
	f.store.Interrupt() // a clean may have hours of rewriting before it
	f.background.Wait()
	return f.store.Close()
}

// Erasures counts the entries since Open that have removed samples: deletes, above all.
func (f *FSM) Erasures() uint64 { return f.erasures.Load() }

func (f *FSM) fail(index uint64, err error) Result {
	err = fmt.Errorf("applying log entry %d: %w", index, durable.MarkWrite(err))
	// Damage of this node's disk is no end: the others can repair it. A wrong checksum tells so itself, whatever else
	// may come from damage is looked for.
	if errors.Is(err, durable.ErrDamaged) {
		f.noteDamage(err)
	}
	f.stop(err)
	f.store.Scrub()
	return Result{Index: index, Err: f.Err().Error()}
}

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

	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/exemplars"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage"
)

// Options configure an FSM.
type Options struct {
	// Dir is the data directory. The FSM owns its subdirectories live/, which Open empties, and
	// snapshots/, which holds user snapshots.
	Dir string
	// Storage configures the store. Open sets its Dir, Logger, Registerer, Memory and callbacks.
	Storage    storage.Options
	Logger     *slog.Logger
	Registerer prometheus.Registerer // If nil, no metrics are exported.
	// Memory is the node's memory policy. Optional.
	Memory *memory.Policy
	// StartTimestamps keeps the start timestamps of samples that are written through this node.
	// Start timestamps that are in the log are stored by every node, regardless of this option.
	StartTimestamps bool
	// Level makes the state machine behave like a binary that supports only this log format level.
	// 0 means entry.Level. It is meant for upgrade tests.
	Level uint32

	hashClasses uint64 // If set, limits the number of distinct label hashes to force collisions in tests.
}

// FSM is the replicated state machine. See the package documentation for its concurrency rules.
type FSM struct {
	opts    Options
	logger  *slog.Logger
	metrics *metrics
	decoder decoder

	replicated replicatedState
	local      localState
	scratch    scratchState
}

// replicatedState is the same on all nodes at a log index. Only the apply goroutine writes it. The
// fields that other goroutines read are atomic or have their own locks.
type replicatedState struct {
	exemplars  *exemplars.Ring
	store      *storage.Store                    // Samples.
	table      atomic.Pointer[seriestable.Table] // Series table.
	metadata   metadataMap
	values     kvTable
	positions  sendPositions
	terms      termHashes
	deletes    deleteLog
	requestIDs recentMap[struct{}] // Recently applied deletes and imports.
	settings   atomic.Pointer[entry.Settings]
	maxT       atomic.Int64 // See MaxTime.
	stampedTo  atomic.Int64 // See MaxLocalTimestamp.
	// minValidTime caches lowestValidTime for the apply goroutine.
	minValidTime int64
	// storedTo is the time up to which storage may have samples that the series table does not
	// account for, because they were imported, their series was dropped, or the clock was set back.
	// Admission must look up every sample up to this time.
	storedTo int64
}

// localState may differ between nodes.
type localState struct {
	edits           editLog // See EditsSince.
	applied         appliedIndex
	health          *health
	catchUp         catchUpState
	background      *backgroundGroup
	tasks           *taskRunner
	digests         *digestRunner
	importFiles     ImportFiles
	importResults   jobTracker[storage.ImportStats]
	limiter         seriesLimiter
	metadataLimiter metadataLimiter
	cardinality     seriestable.Cardinality
	pushed          pushedSeries
	denyRules       *deny.List
	refusals        refusalLog        // Rejected samples of recent entries, for LogReader.
	releases        releaseLog        // Held samples that recent entries have stored, for LogReader.
	takeovers       atomic.Uint64     // Counts the committed entries in which an HA replica took over.
	sums            *seriestable.Sums // Label hash function, shared by successive series tables.
	batches         sync.Pool         // Holds *Batch.
	// erasures counts the entries that have removed samples. If it is unchanged after a proposer
	// has waited for an index, the samples that the proposer saw earlier still exist at that index.
	erasures atomic.Uint64
	// lowered is nil until this process has lowered the cutoff. See CutoffBeforeLowering.
	lowered atomic.Pointer[cutoffAtIndex]
	// replayEnd is nil until SetReplayEnd is called.
	replayEnd atomic.Pointer[logEnd]
	// applyTime affects no result. See ApplyTime.
	applyTime   atomic.Int64
	lateScrapes atomic.Uint64 // See LateScrapes.
}

// scratchState is used only by the apply goroutine.
type scratchState struct {
	droppedSinceFreeze int64                 // Series deleted or forgotten since that last froze the memtable.
	decodeBuf          entry.Append          // Reused by Apply.
	resolveBuf         []*seriestable.Series // Reused by resolve.
	ownSegments        *ownSegments          // Replaced together with the series table.
	freshBuf           []freshSeries         // Reused for appendOp.fresh.
	positionBuf        []uint32              // Backs dedupResult.deduplicated until the next entry.
}

// Open empties <Dir>/live and returns a state machine that is restored from the snapshot directory
// from, or is empty if from is "". The snapshot must be on the same file system as Dir, and is not
// modified.
func Open(o Options, from string) (*FSM, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	userSnapshots, err := usersnapshot.Open(o.Dir)
	if err != nil {
		return nil, err
	}
	if err := userSnapshots.RemoveUnfinished(); err != nil {
		o.Logger.Warn("Failed to remove unfinished user snapshots", "err", err)
	}
	f := &FSM{
		opts:    o,
		logger:  o.Logger,
		decoder: decoder{level: cmp.Or(o.Level, entry.Level)},
		local: localState{
			health:  newHealth(o.Logger),
			sums:    seriestable.NewSums(),
			batches: sync.Pool{New: func() any { return &Batch{} }},
		},
	}
	f.local.limiter.warning.Interval = exhaustedLogInterval
	f.local.metadataLimiter.warning.Interval = metadataLogInterval
	so := o.Storage
	so.Dir, so.Logger, so.Registerer = filepath.Join(o.Dir, "live"), o.Logger, o.Registerer
	so.Memory = o.Memory
	so.OnDamage, so.OnWriteError = f.local.health.markCorrupt, f.local.health.stopOnWriteError
	so.Replaying = f.isReplaying
	if f.replicated.store, err = storage.Open(so); err != nil {
		return nil, fmt.Errorf("open storage: %w", err)
	}

	f.replicated.exemplars = exemplars.NewRing(o.Registerer)
	f.replicated.table.Store(seriestable.New(f.local.sums, o.hashClasses))
	f.scratch.ownSegments = newOwnSegments(nil)
	f.LimitSeries(SeriesLimit{})
	f.trackSeriesMemory()
	f.restoreTables(&snapshot.State{
		Header: snapshot.Header{MaxT: storage.NoTime, StoredTo: storage.NoTime, MetadataSince: storage.NoTime},
	}, newStreamedTables())
	f.trackTables()
	f.local.denyRules = deny.NewList(f, f.logger)
	if o.Registerer != nil {
		o.Registerer.MustRegister(f.local.denyRules)
	}

	f.metrics = newMetrics(o.Registerer)
	f.local.background = newBackgroundGroup()
	f.local.applied.closed = f.local.background.ctx.Done()
	f.local.tasks = &taskRunner{
		store:      f.replicated.store,
		snapshots:  userSnapshots,
		background: f.local.background,
		logger:     f.logger,
		failures:   f.metrics.taskFailures,
		open:       map[*job[error]]string{},
	}
	f.local.digests = &digestRunner{
		takeSnapshot: f.snapshotOfRanges,
		blocks:       f.replicated.store.BlockMetas,
		background:   f.local.background,
		logger:       f.logger,
		failures:     f.metrics.digestFailures,
	}
	registerStateMetrics(o.Registerer, f)
	f.local.background.run(f.cardinalityLoop)

	if from == "" {
		return f, nil
	}
	if err := f.Restore(from); err != nil {
		return nil, fmt.Errorf("restore %s: %w", from, errors.Join(err, f.Close()))
	}
	return f, nil
}

// Interrupt cancels all background work, and ends the waits of Apply for a flush or for disk space.
// The FSM stops at such an entry, which the next start applies again. Reads keep working, and the
// caller must still call Close. It may be called from any goroutine.
func (f *FSM) Interrupt() {
	f.local.background.cancel()
	f.replicated.store.Interrupt() // A tombstone cleanup could otherwise take hours to finish.
}

// Close stops the background goroutines, waits for them and closes the store. It must not be called
// concurrently with Apply.
func (f *FSM) Close() error {
	f.Interrupt()
	f.local.background.wg.Wait()
	return f.replicated.store.Close()
}

// backgroundGroup tracks the goroutines that Close cancels and waits for.
type backgroundGroup struct {
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func newBackgroundGroup() *backgroundGroup {
	ctx, cancel := context.WithCancel(context.Background())
	return &backgroundGroup{ctx: ctx, cancel: cancel}
}

// run calls fn in a new goroutine, with a context that Close cancels.
func (g *backgroundGroup) run(fn func(context.Context)) { g.wg.Go(func() { fn(g.ctx) }) }

// Memory returns the memory policy of the node. It may be nil, which is a valid policy.
func (f *FSM) Memory() *memory.Policy { return f.opts.Memory }

// trackTables reports the memory of the metadata and the exemplars to the policy.
func (f *FSM) trackTables() {
	f.Memory().Track(memory.Metadata, f.replicated.metadata.bytes.Load)
	f.Memory().Track(memory.Exemplars, f.ExemplarBytes)
}

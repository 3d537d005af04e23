// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package migrate migrates a Prometheus data directory. A node that starts on such a directory
// imports its samples into the cluster: first the write-ahead log, then the blocks, newest first.
// The write-ahead log and each block are called sources. Several nodes may each migrate a directory
// of their own. If those are from an HA pair, the samples are deduplicated; see replicas.go. The
// server whose samples arrive first takes precedence, even where its "up" is 0.
//
// The old files are only read, so Prometheus can be started on them again. After importing a
// source, the node compares it with the cluster. It logs that the files can be deleted only if
// every sample is present, or has expired as usual (expired.go). As long as the files exist, the
// node monitors the retention, and imports the older samples if the retention is raised.
//
// The old blocks are hard-linked, so they need no extra space, and are not compacted until the old
// files are deleted. Blocks of another user or on another mount are copied instead (space.go). The
// replay of the write-ahead log takes as much memory and time as a start of Prometheus. If it may
// need more than a third of the memory limit, the node does it before it scrapes (memory.go).
//
// A source that keeps failing is skipped and retried later (retry.go). While the cluster lacks
// samples of a source, the state has their time range (missing.go), and the readers of all nodes
// learn of them as gaps (gaps.go). Rules that read a gap are held, unless the migration has failed
// or stalls.
//
// Blocks that are put into the directory of a running node are migrated in the same way (watch.go).
// No source undoes a delete: the samples that match the cluster's deletes are left out, and so is a
// whole source if the cluster no longer knows them all (deletes.go).
//
// The progress is stored in the replicated state, together with the samples. A migration therefore
// resumes after a crash, and a cluster that has lost the samples has also lost the record that they
// were imported.
//
// Taking over blocks that are already in a bucket ("deucalion bucket adopt") is unrelated, and is
// in package shipper.
package migrate

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// WorkDirName is the directory, within the data directory, of a running migration.
	WorkDirName = "adopting"

	readyPollInterval = 100 * time.Millisecond
	// watchInterval is how often the retention and the old files are checked after the migration.
	watchInterval = time.Second
	// sourcesPerSave spaces out the saves of a large state, whose total size would otherwise grow with
	// the square of the blocks. A backfill of one year has 4,380.
	sourcesPerSave = 64
)

// Options configures an Migrator. All fields except Head are required.
type Options struct {
	Dir        string // The node's data directory.
	Cluster    *cluster.Node
	FSM        *fsm.FSM
	Imports    *imports.Importer
	Head       *Head // The result of ReplayEarly.
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Migrator migrates the Prometheus data in the data directory of a node.
type Migrator struct {
	opts       Options
	logger     *slog.Logger
	failures   prometheus.Counter
	incomplete *prometheus.GaugeVec

	known    chan struct{}                              // Closed once it is known whether there is anything to migrate.
	progress atomic.Pointer[protocol.MigrationProgress] // Nil while nothing is being migrated.
	// failing is set while a step keeps failing. Rules would wait for ever if its attempts counted as
	// progress.
	failing atomic.Bool

	*runState // A pointer keeps Migrator comparable, as it is in released versions.
}

// runState is only accessed by the goroutine that executes run.
type runState struct {
	state        state
	savedHorizon int64
	failed       map[string]bool // Sources for which an error has been logged.
	skipped      map[string]skip
	postponedAt  time.Time // When the latest source was postponed.
	reported     *outcome
	unsaved      bool // Whether state has changed since it was saved.

	earlyHead      *Head // Options.Head, until it is used.
	gaps           *gapFinder
	watcher        *watcher
	arrived        []string // Sources that have settled and await acceptArrivals.
	releaseDeletes func()   // Nil unless the deletes are held.
	misplaced      []string // The foreign blocks among the live ones, as of misplacedAt.
	misplacedAt    time.Time
}

// Start migrates the Prometheus data that is in o.Dir or is put there later, in the background. The
// migration stops when the node stops.
func Start(o Options) *Migrator {
	metrics := promauto.With(o.Registerer)
	a := &Migrator{
		opts: o, logger: o.Logger, known: make(chan struct{}),
		runState: &runState{
			failed: map[string]bool{}, skipped: map[string]skip{}, earlyHead: o.Head,
			gaps: newGapFinder(o.Cluster, o.FSM), watcher: newWatcher(o.Dir), misplacedAt: time.Now(),
		},
		failures: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_adopt_failures_total", Help: "Failed attempts to migrate the Prometheus data in the data directory.",
		}),
		incomplete: metrics.NewGaugeVec(prometheus.GaugeOpts{
			Name: "deucalion_adopt_incomplete_blocks",
			Help: "Prometheus blocks in the data directory with samples that the cluster lacks, because their import is pending, has failed, or exceeds the retention by more than is usual. The write-ahead log counts as one block.",
		}, []string{"reason"}),
	}
	for _, reason := range reasons {
		a.incomplete.WithLabelValues(reason).Set(0)
	}
	_, tracker := progress.Track(context.Background())
	protocol.MigrationAttr.PublishOptional(o.Cluster.Reporter, func() (protocol.MigrationProgress, bool) {
		running := a.progress.Load()
		if running == nil {
			return protocol.MigrationProgress{}, false
		}
		p := *running
		if !a.failing.Load() {
			p.Ticks = tracker.Status().Ticks
		}
		return p, true
	})
	d := a.watcher.directory()
	a.holdDeletes(!d.empty())
	_, hasState := a.gaps.recorded()[o.Cluster.ID()]
	if d.empty() {
		close(a.known)
	} else if !hasState {
		a.publish(protocol.MigrationProgress{Blocks: len(sources(d)), Newest: !d.HasHead()}) // See gapFinder.find.
	}
	o.Cluster.Life.Go(func(ctx context.Context) { a.run(progress.With(ctx, tracker), d) })
	o.Cluster.Life.Go(func(ctx context.Context) { warnAboutStrays(ctx, o.Dir, o.Logger) })
	return a
}

// AwaitNewest blocks until every node that is migrating has imported its most recent samples, or
// until ctx is canceled.
func (mg *Migrator) AwaitNewest(ctx context.Context) {
	select {
	case <-mg.known:
	case <-ctx.Done():
	}
	behind := func(m cluster.Member) bool {
		// A stale report counts too, because an unreachable node may still have samples to import.
		p, ok := protocol.MigrationAttr.Get(m).LastKnown()
		return ok && !p.Newest
	}
	for ctx.Err() == nil {
		own := mg.progress.Load()
		if (own == nil || own.Newest) && !slices.ContainsFunc(mg.opts.Cluster.Roster.Members(), behind) {
			return
		}
		timeutil.Sleep(ctx, readyPollInterval)
	}
}

// run migrates d and the sources that are added later, and monitors the retention while there are
// any, until ctx is canceled.
func (mg *Migrator) run(ctx context.Context, d Directory) {
	// Remove files left by a crash. If the directory is unusable, migrate reports it.
	if mg.earlyHead == nil {
		_ = os.RemoveAll(mg.workDir())
	}
	active := !d.empty() // Whether the state follows the retention.
	if active {
		mg.begin(ctx, d)
		mg.discardEarlyHead(d)
		mg.announce(d)
		mg.resumeRenamedSeries(ctx)
		close(mg.known)
	}
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(watchInterval)) {
		d = mg.refresh(d)
		mg.warnAboutMisplaced()
		// The files may have been deleted while the node was down, which must end the warnings.
		causesWarnings := len(mg.gaps.recorded()[mg.opts.Cluster.ID()]) > 0
		if !active && (!d.empty() || causesWarnings) {
			mg.begin(ctx, d)
		}
		active = !d.empty()
		mg.acceptArrivals(d)
		mg.holdDeletes(mg.needsDeletes(d))
		if mg.forgetRemoved() {
			mg.unsaved = true
		}
		mg.recordMissing(ctx, d)
		if !active {
			mg.progress.Store(nil)
			continue
		}
		mg.observeHorizon(ctx)
		mg.resumePostponed()
		for pending := mg.pending(d); len(pending) > 0 && ctx.Err() == nil; pending = mg.pending(d) {
			mg.migrateAll(ctx, d, pending)
		}
		if ctx.Err() != nil {
			return
		}
		mg.progress.Store(nil)
		// The outcome may say that all old files can be deleted, so it must cover them all.
		if !mg.watcher.hasUnsettled() {
			mg.recordMissing(ctx, d) // Queries must not call the migration pending after its outcome is logged.
			mg.reportOutcome(d)
		}
	}
}

// begin waits until the node is ready, and loads the state.
func (mg *Migrator) begin(ctx context.Context, d Directory) {
	mg.resume(mg.awaitReady(ctx))
	mg.state.observeHead(d)
	mg.state.observe(mg.horizon(), time.Now().UnixMilli(), mg.savedHorizon)
	mg.unsaved = true
}

// announce logs and publishes the work that d requires.
func (mg *Migrator) announce(d Directory) {
	if pending := mg.pending(d); len(pending) > 0 {
		mg.publish(protocol.MigrationProgress{Blocks: len(pending), Newest: !d.HasHead() || mg.state.Sources[walName] != nil})
		mg.logger.Info("Found Prometheus data in the data directory; migrating it into the cluster",
			"dir", mg.opts.Dir, "blocks", len(d.Blocks), "write_ahead_log", slices.Contains(pending, walName))
	}
	for _, err := range d.Unreadable {
		mg.reportFailure(err)
	}
}

// sources returns the names of the sources in d, newest first.
func sources(d Directory) (names []string) {
	if d.HasHead() {
		names = append(names, walName)
	}
	for _, dir := range slices.Backward(d.Blocks) {
		names = append(names, filepath.Base(dir))
	}
	return names
}

// pending returns the sources of d for which isPending is true.
func (mg *Migrator) pending(d Directory) []string {
	return slices.DeleteFunc(sources(d), func(name string) bool { return !mg.isPending(name) })
}

// isPending reports whether a source has samples to import or to verify now.
func (mg *Migrator) isPending(name string) bool {
	if s, ok := mg.skipped[name]; ok {
		return s == resumed
	}
	r := mg.state.Sources[name]
	imported := r != nil && !r.hasGap(mg.state.Horizon)
	return !imported || !r.Verified && !mg.failed[name]
}

// migrateAll migrates the named sources in order, and publishes the progress.
func (mg *Migrator) migrateAll(ctx context.Context, d Directory, names []string) {
	p := protocol.MigrationProgress{Blocks: len(names), Newest: names[0] != walName || mg.state.Sources[walName] != nil}
	mg.recordMissing(ctx, d)
	for _, name := range names {
		changed := p.Standby != mg.state.standby()
		p.Standby = mg.state.standby()
		if mg.publish(p); changed {
			timeutil.Sleep(ctx, watchInterval) // The nodes learn each other's progress by polling.
		}
		if p.Standby && name != walName {
			mg.awaitPrimary(ctx)
		}
		samples, err := mg.migrate(ctx, name, d.head)
		if ctx.Err() != nil {
			return
		}
		if name == walName {
			mg.endRenamedSeries(ctx) // Before Newest is published, so that no rule counts a series twice.
		}
		p.Done, p.Samples, p.Newest = p.Done+1, p.Samples+samples, true
		mg.recordAttempt(name, err)
		if err != nil {
			p.Refused++
		}
		if p.Done%(1+len(mg.state.Sources)/sourcesPerSave) == 0 || p.Done == p.Blocks {
			mg.unsaved = true
			mg.recordMissing(ctx, d)
		}
		mg.observeHorizon(ctx)
	}
}

// workDir returns the directory for temporary blocks.
func (mg *Migrator) workDir() string { return filepath.Join(mg.opts.Dir, WorkDirName) }

func (mg *Migrator) publish(p protocol.MigrationProgress) { mg.progress.Store(&p) }

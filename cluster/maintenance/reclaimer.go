// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	reclaimInterval = 5 * time.Second
	// The pause after a release is reclaimPauseFactor times its duration, and at least reclaimPause.
	// Urgent releases do not wait for it.
	reclaimPause       = 15 * time.Second
	reclaimPauseFactor = 20
	// reclaimStall ends the wait for a release that makes no progress. It is short, because the disk
	// may be filling up.
	reclaimStall = 2 * time.Minute
	// maxReclaimWait is how long retention waits for a node with a low disk to free space by itself.
	maxReclaimWait = 10 * time.Minute
	// maxImportWait is how long a node with a low disk keeps a replaced import for a live member. That
	// member may never fetch it, because its own disk is too small.
	maxImportWait = time.Minute
)

// reclaimer frees pinned blocks and quarantined files; see cluster/disk/reclaim.go. It needs no new
// log entry and no quorum, because full disks may prevent both.
type reclaimer struct {
	raft        *raftnode.Raft
	fsm         *fsm.FSM
	life        *raftnode.Lifecycle
	log         *Log
	peers       *peers.Table
	disk        *disk.Monitor
	store       *snapshotstore.Store
	snapshotter *snapshotter
	usage       *usageMonitor
	quarantine  disk.Quarantine
	recovery    *rejoin.State
	caughtUp    func() bool
	clock       *peers.Clock
	imports     disk.Imports // May be nil.
	logger      *slog.Logger
	failures    prometheus.Counter

	// requests asks run for a step, after which run closes the channel that it has received.
	requests chan chan struct{}
	lowSince atomic.Pointer[time.Time] // Nil while there is enough free space.

	// Used only by run.
	pausedUntil, retryAt, quarantineRetryAt time.Time
}

func newReclaimer(c Config, s *snapshotter) *reclaimer {
	usage := &usageMonitor{
		dir: c.Dir, fsm: c.FSM, disk: c.Disk, diskSpace: c.DiskSpace, logger: c.Logger,
		failures: c.UsageFailures, levelChanged: make(chan struct{}, 1), warnedAt: c.Started,
	}
	return &reclaimer{
		raft: c.Raft, fsm: c.FSM, life: c.Life, log: c.Log, peers: c.Network.Peers(), disk: c.Disk, store: c.Snapshots,
		snapshotter: s, usage: usage, quarantine: disk.Quarantine{Dir: c.Dir, Logger: c.Logger}, recovery: c.Recovery,
		caughtUp: func() bool { return raftnode.HasCaughtUp(c.Freshness, c.Clock) },
		clock:    c.Clock, logger: c.Logger, requests: make(chan chan struct{}),
		failures: raftnode.Counter(c.Registerer, "deucalion_disk_reclaim_failures_total",
			"Failed attempts to free quarantined files, deleted series, or the blocks that only Raft snapshots and imports keep on disk."),
	}
}

func (r *reclaimer) run(ctx context.Context) {
	var monitor sync.WaitGroup
	defer monitor.Wait()
	monitor.Go(func() { r.usage.run(ctx) })
	r.pausedUntil = time.Now().Add(reclaimPause)
	for {
		select {
		case <-ctx.Done():
			return
		case <-timeutil.Next(reclaimInterval):
			r.step(ctx)
		case done := <-r.requests:
			r.step(ctx)
			close(done)
		}
	}
}

// releaseIfUrgent implements diskbudget.Budget.ReleasePinned.
func (r *reclaimer) releaseIfUrgent(ctx context.Context) {
	started := r.raft.Get() != nil
	if !started || r.urgency() != disk.Now {
		return
	}
	// The caller may be a rewrite of the storage, which a snapshot follows in turn.
	ctx, cancel := progress.Watch(progress.With(ctx, nil), reclaimStall)
	defer cancel()
	defer r.snapshotter.follow(ctx)()
	defer context.AfterFunc(r.life.Context(), cancel)()
	done := make(chan struct{})
	select {
	case r.requests <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

func (r *reclaimer) step(ctx context.Context) {
	defer r.publishShortage()
	r.fsm.Storage().DiskBudget().ClearCacheIfShort()
	// After corruption, a pinned block may be the only intact copy.
	mayBeCorrupt := r.fsm.Err() != nil || r.fsm.Corruption() != nil
	backingOff := time.Now().Before(r.retryAt)
	if mayBeCorrupt || r.life.IsStopped() || backingOff {
		return
	}
	r.expireQuarantined()
	var err error
	start, urgency := time.Now(), r.urgency()
	dueAfterPause := urgency == disk.Soon && start.After(r.pausedUntil)
	if urgency == disk.Now || dueAfterPause {
		err = r.replaceSnapshots(ctx)
		r.pausedUntil = time.Now().Add(max(reclaimPause, reclaimPauseFactor*time.Since(start)))
	}
	err = errors.Join(err, r.removeImports(r.neededByPeer))
	if err != nil && ctx.Err() == nil {
		r.retryAt = time.Now().Add(snapshotRetryInterval)
		r.failures.Inc()
		r.logger.Warn("Failed to free the disk space of replaced blocks; will retry", "err", err)
	}
}

// expireQuarantined deletes corrupt Raft state one undo window after its repair.
func (r *reclaimer) expireQuarantined() {
	paths := r.usage.list().Quarantined
	if len(paths) == 0 || time.Now().Before(r.quarantineRetryAt) {
		return
	}
	_, now, clockOff := r.clock.Now()
	if clockOff || !r.repairProgress().Complete() {
		return
	}
	if err := r.quarantine.Expire(paths, now, r.fsm.RetentionState().LongestUndoWindow()); err != nil {
		r.quarantineRetryAt = time.Now().Add(usageInterval)
		r.failures.Inc()
		r.logger.Warn("Failed to expire quarantined Raft state; will retry", "err", err)
	}
}

func (r *reclaimer) repairProgress() disk.Repair {
	intact, _ := r.store.Newest()
	return disk.Repair{
		CaughtUp: r.caughtUp(), Recovering: r.recovery.Active(), IntactSnapshot: intact, CorruptSnapshot: r.store.CorruptIndex(),
	}
}

func (r *reclaimer) pins() disk.Pins { return r.pinsExcept(nil) }

func (r *reclaimer) pinsExcept(ignored map[ulid.ULID]bool) disk.Pins {
	var imports []disk.Import
	if r.imports != nil {
		applied, _ := r.fsm.Applied()
		// The blocks of a later import are not live yet.
		imports = slices.DeleteFunc(r.imports.List(), func(x disk.Import) bool { return x.Index > applied })
	}
	inSnapshots, _ := r.store.Contents()
	live := map[ulid.ULID]bool{}
	maps.Copy(live, ignored)
	for _, m := range r.fsm.Storage().BlockMetas() {
		live[m.ULID] = true
	}
	return disk.Find(live, inSnapshots, imports, r.store.Oldest())
}

func (r *reclaimer) urgency() disk.Urgency {
	pinned := r.pins().AwaitingSnapshot
	if pinned == 0 {
		return disk.None // Skip measuring the disk.
	}
	budget := r.fsm.Storage().DiskBudget()
	_, snapshotBytes := r.store.Contents()
	return disk.Usage{
		Pinned: pinned, Live: r.fsm.Storage().BlocksSize(), Snapshot: snapshotBytes,
		Available: max(0, budget.Headroom()), MaxBlock: budget.MaxBlockBytes(),
		Low: r.isLow() || len(r.lowFollowers()) > 0, // They may need a snapshot without those blocks.
	}.Urgency()
}

func (r *reclaimer) isLow() bool { return r.disk.Level() != disk.OK }

func (r *reclaimer) lowLongerThan(d time.Duration) bool {
	since := r.lowSince.Load()
	return since != nil && time.Since(*since) > d
}

// replaceSnapshots takes snapshots until the retained ones pin nothing. The node thus keeps a
// fallback for a corrupt snapshot, which it only gives up if it is short of space and cannot take one.
func (r *reclaimer) replaceSnapshots(ctx context.Context) (err error) {
	ctx, cancel := progress.Watch(ctx, reclaimStall)
	defer cancel()
	// The download keeps the snapshot on disk anyway.
	fetched := r.snapshotter.beingFetched(r.store.NewestID())
	for range disk.Snapshots {
		if fetched || err != nil || r.pins().AwaitingSnapshot == 0 {
			break
		}
		err = r.replaceOlderSnapshot(ctx)
	}
	cannotReplace := fetched || err != nil
	if cannotReplace && r.isLow() {
		err = errors.Join(err, r.store.DropOlder())
	}
	return err
}

// replaceOlderSnapshot takes a snapshot. If three do not fit on the disk, it deletes the older one
// first, which may already free all pinned blocks.
func (r *reclaimer) replaceOlderSnapshot(ctx context.Context) error {
	if r.snapshotter.checkSpace() != nil {
		if err := r.store.DropOlder(); err != nil {
			return err
		}
		allFreed := r.pins().AwaitingSnapshot == 0
		if allFreed {
			return nil
		}
		if err := r.snapshotter.checkSpace(); err != nil {
			return err
		}
	}
	return r.snapshotter.refresh(ctx)
}

// removeImports deletes the imports that pin blocks, except for the needed ones.
//
// A node must never send an import's entry without having its files, so it first truncates the log
// before the entry. That is enough, because Raft sends an entry with the term of the previous one,
// and sends a snapshot if it cannot read that term. The entry itself may be the last one, which Raft
// needs.
func (r *reclaimer) removeImports(needed func(index uint64) bool) error {
	for _, x := range r.pins().Imports {
		if needed(x.Index) {
			continue
		}
		truncated, err := r.log.truncateBefore(x.Index)
		if err != nil {
			return err
		}
		if truncated {
			r.imports.Remove(x.ID)
		}
	}
	return nil
}

func (r *reclaimer) neededByPeer(index uint64) bool {
	if r.lowLongerThan(maxImportWait) {
		return false
	}
	return slices.ContainsFunc(r.raft.OtherMembers(), func(id string) bool {
		report, _ := r.peers.Get(id)
		alive := r.peers.Liveness(id).Alive()
		// A member that is down can repair itself later, and must not stop the writes of the others.
		worthWaitingFor := alive || !r.isLow()
		return worthWaitingFor && disk.NeedsImport(report, alive, index)
	})
}

// diskChanged must be called when the disk level has changed.
func (r *reclaimer) diskChanged() {
	r.usage.diskChanged()
	if r.isLow() {
		r.lowSince.CompareAndSwap(nil, new(time.Now()))
	} else {
		r.lowSince.Store(nil)
	}
	r.publishShortage()
}

func (r *reclaimer) publishShortage() { r.fsm.Storage().SetLowDisk(r.isLow() && !r.reclaiming()) }

// reclaiming reports whether the disk is low only because of pinned blocks and running rewrites.
// That ends by itself, so it is no reason to destroy samples.
func (r *reclaimer) reclaiming() bool {
	waitedTooLong := r.lowLongerThan(maxReclaimWait)
	if !r.isLow() || waitedTooLong {
		return false
	}
	freeable := r.pinsExcept(r.usage.list().Held).Bytes
	return r.disk.RecoversWith(freeable + r.fsm.Storage().DiskBudget().Reserved())
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// Config is what New needs.
type Config struct {
	ID      string
	Started time.Time

	// These fields come from cluster.Config.
	Dir, RaftDir                      string
	MinFree                           int64
	LogSegmentBytes, TrailingLogBytes int64
	SnapshotLogBytes, SnapshotEntries int64
	SnapshotAge                       time.Duration
	SnapshotMaxRate                   int64
	DiskSpace                         func(dir string) (free, total int64, err error)
	BeforeSnapshot                    func() error // May be nil.

	Raft      *raftnode.Raft
	FSM       *fsm.FSM
	Life      *raftnode.Lifecycle
	Network   *raftnode.Network
	Reporter  *raftnode.Reporter
	Requests  *replication.Path
	Log       *Log
	Snapshots *snapshotstore.Store
	Clock     *peers.Clock
	Disk      *disk.Monitor
	Freshness *flow.Freshness
	Recovery  *rejoin.State
	// Machine adapts FSM to Raft.
	Machine    *raftnode.Machine
	Conditions *health.Tracker

	Logger        *slog.Logger
	Registerer    prometheus.Registerer // May be nil.
	UsageFailures prometheus.Counter    // Counts incomplete measurements of the disk usage.
}

// Manager runs the work that keeps this node's disk small and intact. Safe for concurrent use.
type Manager struct {
	dir      string // The data directory.
	raft     *raftnode.Raft
	fsm      *fsm.FSM
	life     *raftnode.Lifecycle
	network  *raftnode.Network
	requests *replication.Path
	log      *Log
	disk     *disk.Monitor
	recovery *rejoin.State
	logger   *slog.Logger

	files       *transport.FileServer
	fileKinds   map[string]transport.FileKind // Only modified before the node serves RPCs.
	snapshotter *snapshotter
	fetcher     *snapshotstore.Fetcher
	reclaimer   *reclaimer
	eraser      *eraser
	keeper      *usersnapshot.Keeper
	repairer    *repairer

	snapshotRepairer *snapshotRepairer
}

// New creates the components of this package, registers their RPC handlers and configures
// the disk budget.
func New(c Config) *Manager {
	m := &Manager{
		dir: c.Dir, raft: c.Raft, fsm: c.FSM, life: c.Life, network: c.Network, requests: c.Requests,
		log: c.Log, disk: c.Disk, recovery: c.Recovery, logger: c.Logger,
		fileKinds: map[string]transport.FileKind{snapshotstore.Kind: c.Snapshots.Files()}, keeper: newSnapshotKeeper(c),
	}
	sentBytes := raftnode.Counter(c.Registerer, "deucalion_raft_snapshot_sent_bytes_total", "Bytes of snapshots and imports sent to other nodes.")
	m.files = transport.NewFileServer(m.fileKinds, c.SnapshotMaxRate, sentBytes, c.Logger)
	m.snapshotter = newSnapshotter(c, m.files)
	m.snapshotRepairer = newSnapshotRepairer(c, m.snapshotter)
	c.Conditions.AddHealthCheck(health.CorruptSnapshot, m.snapshotRepairer.check)
	m.reclaimer = newReclaimer(c, m.snapshotter)
	m.eraser = &eraser{
		fsm: c.FSM, log: c.Log.Stores(), reclaimer: m.reclaimer, propose: c.Requests.Propose, caughtUp: m.reclaimer.caughtUp,
		dir: c.Dir, file: filepath.Join(c.RaftDir, erasedFile), logger: c.Logger, failures: m.reclaimer.failures,
		retryNow: make(chan struct{}, 1),
	}
	calls, shortages := c.Network.Calls(), make(chan snapshotstore.Shortage)
	target := &catchUpTarget{fsm: c.FSM, snapshotter: m.snapshotter, disk: c.Disk, network: c.Network, shortages: shortages}
	m.fetcher = snapshotstore.NewFetcher(c.Snapshots, target, calls, c.Registerer)
	m.repairer = &repairer{
		id: c.ID, dir: c.Dir, raft: c.Raft, fsm: c.FSM, life: c.Life, status: c.Reporter, logger: c.Logger, shortages: shortages,
	}
	c.FSM.Storage().DiskBudget().Configure(diskbudget.Config{
		MinFree: c.MinFree, DiskSpace: c.DiskSpace, Low: m.reclaimer.isLow, ReleasePinned: m.reclaimer.releaseIfUrgent,
		LogBytes:      c.LogSegmentBytes, // The next segment is allocated at once.
		WritesStopped: c.Disk.Shortage,
		GiveWay:       m.keeper.GiveWay,
		OptionalLog:   c.Log.optionalBytes, TrimLog: c.Log.trimOptional,
	})

	protocol.HoldsDeletesCall.Handle(calls, m.handleHoldsDeletes)
	protocol.AwaitErasureCall.Handle(calls, m.handleAwaitErasure)
	protocol.SnapshotAfterCall.Handle(calls, target.handleSnapshotAfter)
	calls.HandlePeers(protocol.FilesPath, m.files)
	m.publishAttributes(c)
	return m
}

func (m *Manager) publishAttributes(c Config) {
	space := &spaceRequester{
		fsm: c.FSM, disk: c.Disk, reclaimer: m.reclaimer, raft: c.Raft, peers: c.Network.Peers(), log: c.Log,
		dir: c.Dir, minFree: c.MinFree, segment: c.LogSegmentBytes,
	}
	protocol.MinFreeAttr.Publish(c.Reporter, func() int64 { return c.MinFree })
	protocol.SpaceRequestAttr.PublishOptional(c.Reporter, space.request)
	protocol.RepairingAttr.PublishOptional(c.Reporter, func() (bool, bool) { return true, m.repairer.announced.Load() })
	protocol.CatchUpField.PublishUnlessNil(c.Reporter, m.fetcher.Progress)
	protocol.SnapshotTimeField.Publish(c.Reporter, c.Snapshots.NewestTime)
	c.Reporter.Extend(func(r *peers.Report) {
		// The level may have returned to OK since it was read.
		r.Reclaiming = r.Disk != "" && (m.reclaimer.reclaiming() || c.Disk.Level() == disk.OK)
	})
}

// BeforeReplay passes the disk level to the storage. It must be called before Raft starts.
func (m *Manager) BeforeReplay() { m.reclaimer.diskChanged() }

// Start starts the goroutines of this package. Raft must have started.
func (m *Manager) Start() {
	m.life.Go(m.snapshotter.run)
	m.life.Go(m.reclaimer.run)
	m.life.Go(m.eraser.run)
	m.life.Go(m.keeper.Run)
	m.life.Go(m.trimLog)
	m.life.Go(newLogLimiter(m.log, m.snapshotter, m.reclaimer.failures).run)
	m.life.Go(m.files.Expire)
	m.life.Go(m.fetcher.Run)
	m.life.Go(m.watchFSM)
	m.life.Go(m.repairer.run)
	m.life.Go(m.snapshotRepairer.run)
}

// Close releases the files that other nodes were fetching. The network must be closed.
func (m *Manager) Close() { m.files.Close() }

// DiskChanged must be called when the level of the free disk space has changed.
func (m *Manager) DiskChanged(disk.Level) {
	m.reclaimer.diskChanged()
	m.fetcher.DiskChanged()
}

// SnapshotRestored must be called when the FSM has installed a snapshot.
func (m *Manager) SnapshotRestored() { m.fetcher.Wake() }

// Snapshot takes a Raft snapshot now.
func (m *Manager) Snapshot(ctx context.Context) error {
	err := m.snapshotter.snapshotWithRetry(ctx)
	m.snapshotter.updateTrailingLogs()
	return err
}

// CatchUp returns the progress of a catch-up from a snapshot, or nil if none is running.
func (m *Manager) CatchUp() *protocol.CatchUpProgress { return m.fetcher.Progress() }

// Usage returns the collector of the disk usage.
func (m *Manager) Usage() prometheus.Collector { return m.reclaimer.usage }

// PinnedBytes returns the size of the blocks that only Raft snapshots and imports keep on disk.
func (m *Manager) PinnedBytes() int64 { return m.reclaimer.pins().Bytes }

// ServeFiles lets other nodes fetch files of the given kind; see package transport. It must be called
// before Start.
func (m *Manager) ServeFiles(name string, k transport.FileKind) { m.fileKinds[name] = k }

// RecentlyFetched reports whether another node is fetching the given set of files, or did so
// recently.
func (m *Manager) RecentlyFetched(kind, id string) bool { return m.files.InUse(kind, id) }

// SetImports lets the node delete the files of imports whose blocks have been replaced. Package
// imports calls it before Start.
func (m *Manager) SetImports(imports disk.Imports) { m.reclaimer.imports = imports }

// SetOldestNotUploaded lets the node report the disk space of the blocks that await upload. oldest
// returns math.MaxInt64 without a bucket. It must be called before Start.
func (m *Manager) SetOldestNotUploaded(oldest func() int64) {
	m.reclaimer.usage.oldestNotUploaded = oldest
}

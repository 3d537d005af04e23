// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Config is what New needs.
type Config struct {
	ID          string
	DirectoryID string // See raftnode.LoadDirectoryID.

	// These fields come from cluster.Config.
	Dir               string
	EphemeralDir      bool
	MinFree           int64
	NormalLogBytes    int64 // The size of the Raft log without a backlog for remote-write endpoints.
	UpgradeUndoWindow time.Duration
	Timeouts          raftnode.Timeouts
	Settings          func() entry.Settings // May be nil.
	Retention         func() Retention      // May be nil.
	DiskSpace         func(dir string) (free, total int64, err error)

	Identity   *raftnode.Identity
	Raft       *raftnode.Raft
	FSM        *fsm.FSM
	Life       *raftnode.Lifecycle
	Network    *raftnode.Network
	Leader     *raftnode.LeaderClient
	Leadership *raftnode.Leadership
	Levels     *raftnode.Levels
	Reporter   *raftnode.Reporter
	Requests   *replication.Path
	Clock      *peers.Clock
	Disk       *disk.Monitor
	Freshness  *flow.Freshness
	Conditions *health.Tracker

	Logger         *slog.Logger
	Registerer     prometheus.Registerer // May be nil.
	VolumeFailures prometheus.Counter    // Counts failures to read or write the size of the volume.
}

// Manager decides, together with the other nodes, which settings and which configuration are in
// effect. Safe for concurrent use.
type Manager struct {
	id         string // The ID of this node.
	raft       *raftnode.Raft
	fsm        *fsm.FSM
	life       *raftnode.Lifecycle
	peers      *peers.Table
	leader     *raftnode.LeaderClient
	leadership *raftnode.Leadership
	levels     *raftnode.Levels
	status     *raftnode.Reporter
	disk       *disk.Monitor
	logger     *slog.Logger
	differs    *prometheus.GaugeVec

	volume      *dataVolume
	poller      *poller
	window      *outageWindow
	replicator  *replicator
	config      *configRollout
	inheritance *inheritanceRecorder
}

// New creates the components of this package, registers their RPC handlers and publishes
// this node's votes.
func New(c Config) *Manager {
	table, calls, put := c.Network.Peers(), c.Network.Calls(), c.Requests.PutAsLeader
	m := &Manager{
		id: c.ID, raft: c.Raft, fsm: c.FSM, life: c.Life, peers: table, leader: c.Leader, leadership: c.Leadership, levels: c.Levels,
		status: c.Reporter, disk: c.Disk, logger: c.Logger, differs: newDiffersGauge(c.Registerer), volume: loadDataVolume(c),
	}
	cache := &inheritanceCache{fsm: c.FSM}
	m.poller = &poller{
		id: c.ID, raft: c.Raft, fsm: c.FSM, peers: table, freshness: c.Freshness,
		configured: c.Settings, retention: m.volume.resolvePercentage(c.Retention),
		volume: m.volume.largest, directoryID: c.DirectoryID, inheritance: cache,
	}
	m.window = newOutageWindow(c)
	m.replicator = &replicator{
		identity: c.Identity, raft: c.Raft, fsm: c.FSM, network: c.Network, peers: table,
		poller: m.poller, window: m.window, requests: c.Requests, leadership: c.Leadership, logger: c.Logger,
		hold: &levelHold{fsm: c.FSM, levels: c.Levels, clock: c.Clock, put: put, logger: c.Logger},
	}
	m.config = &configRollout{
		id: c.ID, registry: rollout.NewRegistry(c.ID), raft: c.Raft, fsm: c.FSM, peers: table, calls: calls,
		timeout: c.Timeouts.Election(), put: put, logger: c.Logger,
		fetched: map[string]fetchedReport{}, directoryID: c.DirectoryID, inheritance: cache,
		failures: raftnode.Counter(c.Registerer, "deucalion_cluster_configuration_fetch_failures_total",
			"Failed requests to other nodes for the hashes of their configuration."),
	}
	m.inheritance = &inheritanceRecorder{
		raft: c.Raft, fsm: c.FSM, peers: table, cache: cache, poller: m.poller, config: m.config,
		ownReport: func() peers.Report { return c.Reporter.Report(protocol.PollRequest{}) },
		put:       put, logger: c.Logger, ephemeral: c.EphemeralDir,
	}
	// A reload runs this task first, because the others count the votes that it determines.
	c.Leadership.AddReviewTask("inheritance", m.inheritance.reconcile)
	c.Requests.CheckEntries(m.window.checkEntry)
	c.Conditions.AddHealthCheck(health.BucketAccess, m.poller.checkBucketConfigured)

	protocol.ConfigCall.Handle(calls, m.config.handleReport)
	protocol.ReloadCall.Handle(calls, raftnode.IfLeader(c.Leader, m.reloadAsLeader))
	protocol.ConfirmUpgradeCall.Handle(calls, raftnode.IfLeader(c.Leader, m.confirmAsLeader))
	m.publishAttributes(c)
	return m
}

func (m *Manager) publishAttributes(c Config) {
	protocol.SettingsAttr.PublishOptional(c.Reporter, func() (protocol.Settings, bool) {
		votes := m.poller.votes() // Read first, because an abstention can end at any time.
		return m.poller.ownValues(), votes
	})
	protocol.DirectoryAttr.Publish(c.Reporter, func() string { return c.DirectoryID })
	protocol.UpgradeUndoWindowAttr.Publish(c.Reporter, func() time.Duration { return c.UpgradeUndoWindow })
	protocol.InheritedSizeAttr.PublishOptional(c.Reporter, m.poller.measureInheritedSize)
	protocol.ExternalLabelsAttr.PublishOptional(c.Reporter, m.poller.ownLabels)
	protocol.ConfigAttr.PublishOptional(c.Reporter, func() (rollout.Summary, bool) {
		_, summary := m.Agreement().Own()
		return summary, summary.Loaded != ""
	})
	protocol.ConfigInEffectField.PublishOptional(c.Reporter, m.configurationInEffect)
	protocol.SettingsDifferencesField.PublishOptional(c.Reporter, m.poller.currentDifferences)
}

// Start adds the remaining leader tasks, which a reload thus runs after those of the features, and
// starts the goroutines of this package. Raft must have started, and the leadership must not have.
func (m *Manager) Start() {
	m.leadership.AddReviewTask(settingsTask, m.replicator.reconcile)
	m.leadership.AddReviewTask("configuration", m.config.commit)
	m.leadership.WhileLeading(m.window.widenOnDemand)
	m.life.Go(m.config.followState)
	m.life.Go(m.config.followPeers)
	m.life.Go(m.watchVolumeSize)
	m.life.Go(func(ctx context.Context) { m.poller.watchDifferences(ctx, m.logger, m.differs) })
}

// InitCluster gives a new cluster its ID and its first settings. See replicator.initCluster.
func (m *Manager) InitCluster(ctx context.Context) bool { return m.replicator.initCluster(ctx) }

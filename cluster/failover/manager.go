// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/fsm"
)

// Config is what New needs.
type Config struct {
	ID             string
	Timeouts       raftnode.Timeouts
	QuotaExhausted func() bool // See cluster.Config.QuotaExhausted. May be nil.

	Raft       *raftnode.Raft
	FSM        *fsm.FSM
	Log        *raftlog.Stores
	Life       *raftnode.Lifecycle
	Network    *raftnode.Network
	Leader     *raftnode.LeaderClient
	Leadership *raftnode.Leadership
	Reporter   *raftnode.Reporter
	Progress   *replication.Progress
	Requests   *replication.Path
	Clock      *peers.Clock
	Disk       *disk.Monitor
	Recovery   *rejoin.State
	Conditions *health.Tracker
	// OnDiskLevel is called when a health check finds that the level of the free disk space has changed.
	OnDiskLevel func(disk.Level)

	Logger     *slog.Logger
	Registerer prometheus.Registerer // May be nil.
}

// Manager keeps the leadership on a node that is able to lead. Safe for concurrent use.
type Manager struct {
	raft       *raftnode.Raft
	life       *raftnode.Lifecycle
	leadership *raftnode.Leadership
	logger     *slog.Logger

	paths       *pathMonitor
	transferrer *transferrer
	fitness     *fitnessMonitor
	stepDown    *stepDown
	health      *healthMonitor
}

// New creates the components of this package, registers their RPC handler and adds
// their part to this node's report.
func New(c Config) *Manager {
	table := c.Network.Peers()
	m := &Manager{raft: c.Raft, life: c.Life, leadership: c.Leadership, logger: c.Logger}
	m.paths = &pathMonitor{raft: c.Raft, network: c.Network, interval: c.Timeouts.Election(), broken: map[string]bool{}}
	e := &elector{
		id: c.ID, timeouts: c.Timeouts, raft: c.Raft, peers: table, log: c.Log, progress: c.Progress, paths: m.paths,
		recovery: c.Recovery, logger: c.Logger, quotaExhausted: c.QuotaExhausted,
		campaigns: raftnode.CounterVec(c.Registerer, "deucalion_cluster_elections_started_total",
			"Elections that this node started because a majority had lost the leader, by the state of that leader.",
			"reason", leaderExited, leaderResigned, leaderSilent, leaderStalled),
		postponed: raftnode.Counter(c.Registerer, "deucalion_cluster_elections_postponed_total",
			"Stalls of the leader that this node tolerated for longer than usual, because it had used up its own CPU quota."),
	}
	m.transferrer = &transferrer{
		id: c.ID, timeouts: c.Timeouts, raft: c.Raft, leadership: c.Leadership, leader: c.Leader, fsm: c.FSM, life: c.Life,
		peers: table, logger: c.Logger,
		transfers: raftnode.CounterVec(c.Registerer, "deucalion_cluster_leadership_transfers_total",
			"Leadership transfers started on this node, by result.", "result", "ok", "error"),
	}
	m.fitness = &fitnessMonitor{
		id: c.ID, timeouts: c.Timeouts, raft: c.Raft, fsm: c.FSM, log: c.Log, peers: table, clock: c.Clock, disk: c.Disk,
		conditions: c.Conditions, requests: c.Requests,
	}
	m.stepDown = &stepDown{id: c.ID, raft: c.Raft, peers: table, policy: &m.fitness.policy, transferrer: m.transferrer, logger: c.Logger}
	m.health = &healthMonitor{
		id: c.ID, timeouts: c.Timeouts, raft: c.Raft, peers: table, clock: c.Clock, disk: c.Disk, transferrer: m.transferrer,
		progress: c.Progress, elector: e, logger: c.Logger, onDiskLevel: c.OnDiskLevel,
	}
	protocol.TransferLeaderCall.Handle(c.Network.Calls(), raftnode.IfLeader(c.Leader, m.transferrer.transferAsLeader))
	c.Reporter.Extend(func(r *peers.Report) {
		r.Fitness = m.fitness.report()
		r.Hears, r.Candidacy = e.report(r.Term)
	})
	return m
}

// Start starts the goroutines of this package. Raft must have started.
func (m *Manager) Start() {
	m.life.Go(m.health.run)
	m.life.Go(m.fitness.run)
	m.life.Go(m.paths.run)
	m.life.Go(m.stepDown.run)
	m.leadership.WhileLeading(m.fitness.remeasureWhileLeading)
}

// TransferLeadership moves the leadership to the voter id, or to the fittest voter if id is empty.
// It can be called on any node, and returns when this node knows the new leader. It succeeds if id
// is already the leader. A degraded node passes the leadership on again if a fitter voter exists.
// The default timeout is 10 s.
//
// After ErrUnknownNode or ErrRejected, nothing was changed. After ErrTransfer, a transfer was
// attempted and the cluster has a leader, possibly the same one. The other errors are ErrNoLeader,
// ErrStopped and ErrFSMFailed.
func (m *Manager) TransferLeadership(ctx context.Context, id string) error {
	return m.transferrer.transfer(ctx, id)
}

// TransferToBest transfers this node's leadership to the fittest voter, or to one that Raft chooses.
func (m *Manager) TransferToBest(ctx context.Context) error {
	return m.transferrer.transferToBest(ctx)
}

// HandOver transfers the leadership to another voter, if this node is the leader and there is
// another voter. It takes at most 3 s. A failure is only logged, because the other nodes hold an
// election once this node stops.
func (m *Manager) HandOver(ctx context.Context) {
	if !m.raft.IsLeader() || len(m.raft.Voters()) < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	if err := m.transferrer.transferToBest(ctx); err != nil {
		m.logger.Warn("Leadership transfer failed; the other nodes will hold an election", "err", err)
	}
}

// LeaderPathErr returns an error if large packets to the leader vanish.
func (m *Manager) LeaderPathErr() error { return m.paths.leaderErr() }

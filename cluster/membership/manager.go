// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/failover"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/logging"
)

// Config is what New needs.
type Config struct {
	ID        string
	Started   time.Time
	Placement Placement // The result of preflight.CheckClone.

	// These fields come from cluster.Config.
	Dir, RaftDir         string
	HTTPAddress, Version string
	Peers                []string
	Siblings             orchestrator // May be nil.
	BootstrapExpect      int
	BootstrapExpectSet   bool // Whether BootstrapExpect is not just the default.
	EphemeralDir         bool
	RecoveryWait         time.Duration
	Loopback             string          // The result of LoopbackID.
	InterfaceIPs         func() []net.IP // Returns the addresses of this machine.

	Identity   *raftnode.Identity
	Raft       *raftnode.Raft
	FSM        *fsm.FSM
	Life       *raftnode.Lifecycle
	Network    *raftnode.Network
	Leader     *raftnode.LeaderClient
	Leadership *raftnode.Leadership
	Reporter   *raftnode.Reporter
	Requests   *replication.Path
	Settings   *settings.Manager
	Failover   *failover.Manager
	Freshness  *flow.Freshness
	Recovery   *rejoin.State
	Conditions *health.Tracker
	// CatchUp returns the progress of a catch-up from a snapshot, or nil if none is running.
	CatchUp func() *protocol.CatchUpProgress
	// LostData returns an error while this node lacks data that only other nodes can replace.
	LostData func() error

	Logger     *slog.Logger
	Registerer prometheus.Registerer // May be nil.
}

// Manager forms the cluster, and adds, promotes and removes its members. Safe for concurrent use.
type Manager struct {
	id         string // The ID of this node.
	loopback   string
	siblings   orchestrator // May be nil.
	identity   *raftnode.Identity
	raft       *raftnode.Raft
	fsm        *fsm.FSM
	life       *raftnode.Lifecycle
	network    *raftnode.Network
	peers      *peers.Table
	leader     *raftnode.LeaderClient
	leadership *raftnode.Leadership
	requests   *replication.Path
	settings   *settings.Manager
	failover   *failover.Manager
	recovery   *rejoin.State
	logger     *slog.Logger
	logLimiter logging.Limiter

	bootstrapper *bootstrapper
	clones       *cloneGuard
	discovery    gossip.Config
	rejoin       rejoin.Node

	interfaceIPs func() []net.IP
	addresses    atomic.Pointer[[]netip.Addr] // The value of protocol.AddressesAttr. May be nil.

	changeMu     sync.Mutex     // Held during a membership change. Protects passedChecks.
	passedChecks map[string]int // The number of consecutive promotion checks passed, by node ID.
}

// New creates the components of this package and registers their RPC handlers.
func New(c Config) *Manager {
	table, calls := c.Network.Peers(), c.Network.Calls()
	m := &Manager{
		id: c.ID, loopback: c.Loopback, siblings: c.Siblings, identity: c.Identity, raft: c.Raft, fsm: c.FSM, life: c.Life,
		network: c.Network, peers: table, leader: c.Leader, leadership: c.Leadership, requests: c.Requests,
		settings: c.Settings, failover: c.Failover, recovery: c.Recovery, logger: c.Logger,
		rejoin: rejoiningNode(c), passedChecks: make(map[string]int), interfaceIPs: c.InterfaceIPs,
	}
	m.bootstrapper = &bootstrapper{
		id: c.ID, identity: c.Identity, raft: c.Raft, fsm: c.FSM, network: c.Network, peers: table,
		recovery: c.Recovery, freshness: c.Freshness, logger: c.Logger,
		expect: c.BootstrapExpect, expectSet: c.BootstrapExpectSet, hasPeers: len(c.Peers) > 0 || c.Siblings != nil,
		started: c.Started, httpAddress: c.HTTPAddress, version: c.Version, catchUp: c.CatchUp, lost: c.LostData,
	}
	m.clones = &cloneGuard{
		id: c.ID, dir: c.Dir, instance: gossip.RandomID(8), started: c.Started, Placement: c.Placement,
		identity: c.Identity, network: c.Network, raft: c.Raft, freshness: c.Freshness, life: c.Life, logger: c.Logger,
		asked: make(chan struct{}, 1),
	}
	m.discovery = gossip.Config{
		Peers: c.Peers, Find: m.discoverPeers, SeenFile: filepath.Join(c.RaftDir, gossip.SeenFile), Meta: m.bootstrapper.meta,
		Foreign: m.bootstrapper.handleForeignNode, Obstacle: m.bootstrapper.joinErrors.Record, Registerer: c.Registerer,
	}
	c.Conditions.AddHealthCheck(health.OtherCluster, m.bootstrapper.checkOtherClusters)
	protocol.LoopbackAttr.PublishOptional(c.Reporter, func() (string, bool) { return c.Loopback, c.Loopback != "" })
	protocol.AddressesAttr.PublishOptional(c.Reporter, m.ownAddresses)

	protocol.IdentityCall.Handle(calls, m.clones.handleIdentity)
	protocol.ReserveCall.Handle(calls, m.bootstrapper.handleReserve)
	protocol.RemovedCall.Handle(calls, m.handleRemoved)
	protocol.RemovePeerCall.Handle(calls, raftnode.IfLeader(c.Leader, m.removeAsLeader))
	return m
}

// rejoiningNode describes this node to package rejoin, which restores its vote once that is safe.
func rejoiningNode(c Config) rejoin.Node {
	return rejoin.Node{
		ID:        c.ID,
		Started:   c.Started,
		Wait:      c.RecoveryWait,
		Ephemeral: c.EphemeralDir,
		Term:      c.Raft.Term,
		Voters:    c.Raft.Voters,
		Seen: func() (ids []string) {
			for _, m := range c.Network.LiveMembers() {
				ids = append(ids, m.ID)
			}
			return ids
		},
		Ask:     c.Network.Peers().Poll,
		Applied: func() uint64 { index, _ := c.FSM.Applied(); return index },
		Fresh:   func() bool { _, caughtUp := c.Freshness.Age(); return caughtUp },
	}
}

// Discover starts gossip. Raft must have started.
func (m *Manager) Discover() error { return m.network.StartGossip(m.discovery) }

// Start adds the leader tasks and starts the goroutines of this package. Discover must have succeeded,
// and the leadership must not have started.
func (m *Manager) Start() {
	m.leadership.AddTask(raftnode.LeaderTask{Name: "machines", Every: raftnode.ReviewInterval, Do: m.tagMachines})
	m.leadership.AddTask(raftnode.LeaderTask{Name: "addresses", Every: raftnode.ReviewInterval, Do: m.recordSharedAddresses})
	m.leadership.AddTask(raftnode.LeaderTask{Name: "membership", Every: membershipInterval, Do: m.reconcile})
	if m.siblings != nil {
		s := &scaleDown{id: m.id, siblings: m.siblings, raft: m.raft, membership: m, logger: m.logger}
		m.leadership.AddTask(raftnode.LeaderTask{Name: "dismissal", Every: scaleDownInterval, Do: s.removeDropped})
	}
	m.life.Go(m.bootstrapper.run)
	m.life.Go(func(ctx context.Context) { m.recovery.Rejoin(ctx, m.rejoin) })
	m.life.Go(m.clones.run)
	m.life.Go(m.awaitLevel)
	m.life.Go(m.watchAddresses)
}

// WaitingFor explains why the node has not yet caught up with a leader since it started.
func (m *Manager) WaitingFor() string { return m.bootstrapper.waitingFor() }

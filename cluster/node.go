// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/failover"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cluster/membership"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
)

// Node is this process's member of the cluster. Open creates it, the layers above then register
// their hooks, Start joins the cluster, and Shutdown stops the node. Safe for concurrent use.
//
// Node creates its components, starts and stops them in order, and decides whether they are ready to
// serve. A feature uses the components themselves.
type Node struct {
	// Roster reports the members, their liveness, and the leader.
	Roster *Roster
	// Requests serves writes and linearizable reads.
	Requests *replication.Path
	// Leadership runs work while this node is the leader.
	Leadership *raftnode.Leadership
	// RPC calls the other nodes and serves their calls. Handlers must be added before Start.
	RPC *transport.RPC
	// Reporter publishes what this node says about itself.
	Reporter *raftnode.Reporter
	// Health holds the checks for degraded conditions.
	Health *health.Tracker
	// Life runs goroutines until Shutdown.
	Life *raftnode.Lifecycle
	// Clock is the time that the nodes agree on.
	Clock *peers.Clock
	// Disk watches the free space of the data directory.
	Disk *disk.Monitor
	// Log reads the entries of the local Raft log, and Machine applies them.
	Log     *raftlog.Reader
	Machine *raftnode.Machine
	// Levels knows the log format levels of the members.
	Levels *raftnode.Levels
	// Settings decides which cluster-wide settings are in effect.
	Settings *settings.Manager
	// Maintenance takes snapshots, and truncates and repairs the log.
	Maintenance *maintenance.Manager
	// Failover moves the leadership.
	Failover *failover.Manager
	// Membership adds and removes nodes.
	Membership *membership.Manager

	cfg     Config
	id      string
	started time.Time
	logger  *slog.Logger

	// The parts that only the components share.
	fsm           *fsm.FSM
	log           *maintenance.Log
	snapshots     *snapshotstore.Store
	recovery      *rejoin.State
	freshness     *flow.Freshness
	identity      *raftnode.Identity
	raft          *raftnode.Raft
	network       *raftnode.Network
	peers         *peers.Table
	leader        *raftnode.LeaderClient
	progress      *replication.Progress
	cancelPersist context.CancelFunc // Aborts the snapshot that is being written, if any.

	stopOnce sync.Once
	stopErr  error
}

// ID returns the ID of this node.
func (n *Node) ID() string { return n.id }

// ElectionTimeout returns Config.ElectionTimeout, from which other timeouts between nodes derive.
func (n *Node) ElectionTimeout() time.Duration { return n.cfg.ElectionTimeout }

func (n *Node) timeouts() raftnode.Timeouts { return raftnode.Timeouts(n.cfg.ElectionTimeout) }

func (n *Node) raftDir() string { return filepath.Join(n.cfg.Dir, "raft") }

// appliedIndex returns the index of the last entry that the FSM has applied.
func (n *Node) appliedIndex() uint64 {
	index, _ := n.fsm.Applied()
	return index
}

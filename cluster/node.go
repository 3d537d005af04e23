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
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// Node is this process's member of the cluster. Open creates it, the layers above then register
// their hooks, Start joins the cluster, and Shutdown stops the node. Safe for concurrent use.
//
// Node is a facade. It creates the components below, starts and stops them in order, and forwards most
// calls to one of them. The package comment says what each one owns.
type Node struct {
	cfg     Config
	id      string
	started time.Time
	logger  *slog.Logger

	// Local state, which the components share.
	fsm           *fsm.FSM
	machine       *raftnode.Machine // Adapts fsm to Raft.
	log           *maintenance.Log
	logReader     *raftlog.Reader
	snapshots     *snapshotstore.Store
	disk          *disk.Monitor
	recovery      *rejoin.State
	freshness     *flow.Freshness
	conditions    *health.Tracker
	clock         *peers.Clock
	cancelPersist context.CancelFunc // Aborts the snapshot that is being written, if any.

	// This node as a member of a Raft group.
	life       *raftnode.Lifecycle
	identity   *raftnode.Identity
	raft       *raftnode.Raft
	network    *raftnode.Network
	peers      *peers.Table
	leader     *raftnode.LeaderClient
	leadership *raftnode.Leadership
	levels     *raftnode.Levels
	status     *raftnode.Reporter

	// The other components.
	progress   *replication.Progress
	requests   *replication.Path
	settings   *settings.Manager
	upkeep     *maintenance.Manager
	failover   *failover.Manager
	membership *membership.Manager

	stopOnce sync.Once
	stopErr  error
}

// ID returns the ID of this node.
func (n *Node) ID() string { return n.id }

// ElectionTimeout returns Config.ElectionTimeout, from which other timeouts between nodes derive.
func (n *Node) ElectionTimeout() time.Duration { return n.cfg.ElectionTimeout }

// Context returns a context that is canceled when the node shuts down.
func (n *Node) Context() context.Context { return n.life.Context() }

// Go runs fn in a goroutine. The context is canceled when the node shuts down, and Shutdown waits
// for fn to return. Go does nothing once the node has begun to stop its goroutines.
func (n *Node) Go(fn func(ctx context.Context)) { n.life.Go(fn) }

// AddHealthCheck registers a check for a degraded condition of this node. See package health.
func (n *Node) AddHealthCheck(reason health.Reason, check health.Check) {
	n.conditions.AddHealthCheck(reason, check)
}

// Newest returns the upper bounds for the timestamps of samples that clients send. See
// peers.Clock.Newest.
func (n *Node) Newest() (sure, never time.Time) { return n.clock.Newest() }

// OwnTimes returns the bounds for the timestamps of samples that this node scrapes or records
// itself. See peers.Clock.OwnTimes.
func (n *Node) OwnTimes() (oldest, newest time.Time) { return n.clock.OwnTimes() }

// TrustedTime returns the time that the nodes agree on, and reports whether this node's wall clock
// is too far from it.
func (n *Node) TrustedTime() (now time.Time, clockOff bool) {
	_, now, clockOff = n.clock.Now()
	return now, clockOff
}

// DiskBudget returns the budget in which operations on this node reserve disk space.
func (n *Node) DiskBudget() *diskbudget.Budget { return n.fsm.Storage().DiskBudget() }

func (n *Node) timeouts() raftnode.Timeouts { return raftnode.Timeouts(n.cfg.ElectionTimeout) }

func (n *Node) raftDir() string { return filepath.Join(n.cfg.Dir, "raft") }

// appliedIndex returns the index of the last entry that the FSM has applied.
func (n *Node) appliedIndex() uint64 {
	index, _ := n.fsm.Applied()
	return index
}

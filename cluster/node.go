// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/internal/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/machine"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/recovery"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/coordination/health"
	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
	"github.com/deucaliondb/deucalion/internal/lifecycle/usersnapshot"
)

// Node is this process's member of the cluster. Open creates it, the layers above then register
// their hooks, Start joins the cluster, and Shutdown stops the node. Safe for concurrent use.
//
// Node owns the components below and forwards most calls to one of them. Components do not refer
// back to Node: buildComponents gives each one the dependencies that it uses.
type Node struct {
	// Reader is embedded only because released versions exposed it and its fields.
	//
	// Deprecated: Use the methods AppliedEntry, FirstLogIndex, AllApplied and IsCompacted of Node.
	*raftlog.Reader

	cfg         Config
	id          string
	identity    *clusterIdentity
	directoryID string // See loadDirectoryID.
	started     time.Time
	logger      *slog.Logger
	metrics     *metrics
	life        *lifecycle

	// Local state.
	fsm           *fsm.FSM
	machine       *machine.Machine // Adapts fsm to Raft.
	log           *raftlog.Stores
	logReader     *raftlog.Reader
	snapshots     *snapshots.Store
	disk          *diskspace.Disk
	largestSize   *blockspace.LargestSize
	recovery      *recovery.State
	leftoverIndex uint64 // See leftover.Position. 0 unless the start has kept leftovers.
	freshness     *flow.Freshness
	conditions    *health.Tracker
	cancelPersist context.CancelFunc // Aborts the snapshot that is being written, if any.

	// Communication with other nodes.
	raft       *raftHandle
	network    *network
	paths      *pathMonitor
	peers      *peers.Table
	clock      *peers.Clock
	attributes attributeRegistry
	fileKinds  map[string]files.Kind
	fileServer *files.Server // Set by Start.
	fetcher    *snapshots.Fetcher

	// Components.
	progress       *progressMonitor
	elector        *elector
	leaderWatch    *leaderWatch
	leaderClient   *leaderClient
	levels         *formatLevels
	proposer       *proposer
	readIndexer    *readIndexer
	settingsPoller *settingsPoller
	config         *configRollout
	settings       *settingsReplicator
	leadership     *leadership
	transferrer    *transferrer
	membership     *membership
	clones         *cloneGuard
	bootstrapper   *bootstrapper
	snapshotter    *snapshotter
	reclaimer      *reclaimer
	eraser         *eraser
	snapshotKeeper *usersnapshot.Keeper
	health         *healthMonitor
	fitness        *fitnessMonitor
	stepDown       *stepDown
	status         *statusReporter
	repairer       *repairer

	draining atomic.Bool // Set by StopServing.
	stopOnce sync.Once
	stopErr  error
}

// ID returns the ID of this node.
func (n *Node) ID() string { return n.id }

// ElectionTimeout returns Config.ElectionTimeout, from which other timeouts between nodes derive.
func (n *Node) ElectionTimeout() time.Duration { return n.cfg.ElectionTimeout }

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

func (n *Node) timeouts() timeouts { return timeouts(n.cfg.ElectionTimeout) }

func (n *Node) raftDir() string { return filepath.Join(n.cfg.Dir, "raft") }

// appliedIndex returns the index of the last entry that the FSM has applied.
func (n *Node) appliedIndex() uint64 {
	index, _ := n.fsm.Applied()
	return index
}

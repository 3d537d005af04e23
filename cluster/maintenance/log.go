// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// partSnapshot is the label value under which Log.repairs counts corrupt snapshots. Package
// raftlog defines the other values.
const partSnapshot = "snapshot"

// LogConfig is what OpenLog needs.
type LogConfig struct {
	ID           string
	IsNew        bool // Whether the data directory was empty.
	ExpectsPeers bool // Whether the node is configured to bootstrap with other nodes.

	// These fields come from cluster.Config.
	Dir, RaftDir      string
	LogStore          string
	LogSegmentBytes   int
	LogWriteTimeout   time.Duration
	UnshippedLogBytes int64
	TrailingLogBytes  int64
	SnapshotLogBytes  int64
	NormalBytes       int64 // The size of the log without a backlog for remote-write endpoints.
	MinFree           int64
	KeepForMembers    bool      // Whether to keep the entries that other members lack; see neededByMembers.
	KeepForEndpoints  bool      // Whether a recent backlog may exceed UnshippedLogBytes; see endpointLogAge.
	LogFiles          types.VFS // May be nil.
	BeforeWrite       func()    // May be nil.

	// Members returns the latest reports of the other members. It is not called during OpenLog.
	Members   func() []peers.Report
	FSM       *fsm.FSM
	Life      *raftnode.Lifecycle
	Snapshots *snapshotstore.Store
	Disk      *disk.Monitor
	Freshness *flow.Freshness
	Recovery  *rejoin.State

	Logger     *slog.Logger
	Registerer prometheus.Registerer // May be nil.
}

// Log is this node's Raft log on disk. It decides whether the log can be trusted at startup, and
// how far it may be truncated.
type Log struct {
	cfg       LogConfig
	fsm       *fsm.FSM
	life      *raftnode.Lifecycle
	snapshots *snapshotstore.Store
	disk      *disk.Monitor
	freshness *flow.Freshness
	recovery  *rejoin.State
	logger    *slog.Logger
	repairs   *prometheus.CounterVec
	opened    time.Time
	// released is the index up to which truncateBefore has given up the entries that other nodes lack.
	released atomic.Uint64
	full     atomic.Bool // See disk.Reserve.LogFull.

	stores        *raftlog.Stores
	reader        *raftlog.Reader
	leftoverIndex uint64 // See snapshotstore.LeftoverPosition. 0 unless the start has kept leftovers.
}

// OpenLog opens and verifies the log. The caller must close its Stores.
func OpenLog(c LogConfig) (*Log, error) {
	l := &Log{
		cfg: c, fsm: c.FSM, life: c.Life, snapshots: c.Snapshots, disk: c.Disk, freshness: c.Freshness, recovery: c.Recovery, logger: c.Logger,
		opened: time.Now(),
		repairs: raftnode.CounterVec(c.Registerer, "deucalion_cluster_heals_total",
			"Corrupt parts of the Raft state that were moved aside at startup, to be restored from other nodes: "+
				"log, stable (term and vote) or snapshot (which may also be restored from an older snapshot and the log).",
			"what", raftlog.PartLog, raftlog.PartStable, partSnapshot),
	}
	if c.Snapshots.CorruptIndex() > 0 {
		l.repairs.WithLabelValues(partSnapshot).Inc()
	}
	if err := l.open(); err != nil {
		if l.stores != nil {
			_ = l.stores.Close()
		}
		return nil, err
	}
	return l, nil
}

// Stores returns the log and the stable store.
func (l *Log) Stores() *raftlog.Stores { return l.stores }

// Reader returns the reader of the applied entries.
func (l *Log) Reader() *raftlog.Reader { return l.reader }

func (l *Log) appliedIndex() uint64 {
	index, _ := l.fsm.Applied()
	return index
}

// open opens and verifies the Raft log and the stable store. A member of a multi-node cluster
// moves corrupt files aside and gets their content back from the other nodes; it does not vote
// until then (see package rejoin). A single-node cluster has no other copy, so it fails to start.
func (l *Log) open() (err error) {
	snapshotIndex := func() uint64 { index, _ := l.snapshots.Newest(); return index }
	index, term := l.snapshots.Newest()
	l.stores, err = raftlog.OpenVerified(raftlog.Options{
		Dir:          l.cfg.RaftDir,
		Kind:         l.cfg.LogStore,
		SegmentBytes: l.cfg.LogSegmentBytes,
		WriteTimeout: l.cfg.LogWriteTimeout,
		KeepFrom:     l.keepLogFrom,
		Snapshot:     snapshotIndex,
		Applied:      l.appliedIndex,
		Logger:       l.logger,
		Metrics:      raftlog.NewMetrics(l.cfg.Registerer),
		OnFatal:      l.life.Fatal,
		Files:        l.cfg.LogFiles,
		BeforeWrite:  l.cfg.BeforeWrite,
	}, raftlog.NodeState{
		Snapshot:     index,
		SnapshotTerm: term,
		Damaged:      l.snapshots.CorruptIndex(),
		New:          l.cfg.IsNew,
		TermLost:     l.recovery.Active(),
		OtherLog:     l.snapshots.LogDiverged(),
	}, l.beginRecovery)
	if err != nil {
		return err
	}
	if l.snapshots.LogDiverged() {
		if err := l.snapshots.LogReplaced(); err != nil {
			return err
		}
	}
	l.reader = &raftlog.Reader{Log: l.stores.Log, Applied: l.appliedIndex, Snapshot: snapshotIndex}
	return l.setReplayEnd()
}

// setReplayEnd tells the state machine which entries are from before the start.
func (l *Log) setReplayEnd() error {
	index, err := l.stores.Log.LastIndex()
	if err != nil || index == 0 {
		return err
	}
	var last raft.Log
	if err := l.stores.Log.GetLog(index, &last); err != nil {
		return fmt.Errorf("read the last log entry: %w", err)
	}
	l.fsm.SetReplayEnd(last.Index, last.Term)
	return nil
}

// beginRecovery is called before a corrupt part of the Raft state is discarded. It puts the node
// into recovery if other nodes have a copy, and otherwise returns an error that prevents the start.
//
// Other nodes are assumed to have a copy if the newest intact snapshot lists other voters or,
// without a snapshot, if this node has seen peers or is configured to bootstrap with some. Peers
// alone are no evidence, because they may be the node itself. A snapshot that lists only this node
// overrides the flags: the node would elect itself at once and lose the data silently.
func (l *Log) beginRecovery(corruption *raftlog.CorruptionError) error {
	replicated := false
	c, hasSnapshot := l.snapshots.Configuration()
	if hasSnapshot {
		replicated = slices.ContainsFunc(raftnode.Voters(c.Servers), func(id string) bool { return id != l.cfg.ID })
	} else {
		seen, err := gossip.ReadSeen(filepath.Join(l.cfg.RaftDir, gossip.SeenFile))
		if durable.IsSystemError(err) {
			return err
		}
		replicated = l.cfg.ExpectsPeers || len(seen) > 0
	}
	if !replicated {
		return fmt.Errorf("%w; no other node is known to have a copy: salvage the readable data with: deucalion recover %s;"+
			" or move the directory aside and restore a backup. Do not delete the directory, because it may be the last copy", corruption, l.cfg.Dir)
	}
	l.repairs.WithLabelValues(corruption.Part).Inc()
	return l.recovery.Begin(fmt.Sprintf("%s could not be used: %v", corruption.File, corruption.Err))
}

// lostSnapshot returns an error while this node lacks the data of a corrupt snapshot, and waits for
// a leader to replace it.
func (l *Log) lostSnapshot() error {
	index := l.snapshots.CorruptIndex()
	if !l.recovery.Active() || index <= l.appliedIndex() {
		return nil
	}
	return fmt.Errorf("the snapshot of node %s at index %d is corrupt, and a quorum of intact nodes must replace it; "+
		"if there is none, keep all data directories, stop the nodes and salvage the readable data with: deucalion recover %s",
		l.cfg.ID, index, l.cfg.Dir)
}

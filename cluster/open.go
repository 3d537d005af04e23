// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cluster/membership"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// Open opens the Raft state in the data directory and starts to listen. The node does not take part
// in the cluster until Start is called.
//
// f must have been restored with s.Restore, and from now on only Raft may apply entries to it. The
// caller still owns f and closes it after Shutdown.
func Open(cfg Config, f *fsm.FSM, s *snapshotstore.Store) (_ *Node, err error) {
	cfg, err = cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	defer func() { err = durable.WithAdvice(err, cfg.Dir) }()
	dir := filepath.Join(cfg.Dir, "raft")
	// The log holds the secrets of a pushed configuration.
	if err := durable.MkdirPrivate(dir); err != nil {
		return nil, err
	}
	isNew := gossip.IsNewNode(dir)
	// Open the recovery state before the node ID is written. After a crash between the two steps,
	// the directory still counts as new.
	recoveryState, err := rejoin.Open(dir, isNew, cfg.Logger)
	if err != nil {
		return nil, err
	}
	if err := membership.CheckTrialID(cfg.Dir, cfg.NodeID, cfg.BootstrapExpect); err != nil {
		return nil, err
	}
	id, err := gossip.NodeID(dir, cfg.NodeID, cfg.Logger)
	if err != nil {
		return nil, err
	}
	cfg.Logger = cfg.Logger.With("node", id)
	n := newNode(cfg, id, f, s, recoveryState)
	defer func() {
		if err != nil {
			_ = n.abort()
		}
	}()
	checks := n.preflight()
	if err := checks.CheckReleases(); err != nil {
		return nil, err
	}
	n.Disk.Measure()
	directoryID, err := raftnode.LoadDirectoryID(dir, n.logger)
	if err != nil {
		return nil, err
	}
	if err := n.openLog(isNew); err != nil {
		return nil, err
	}
	checks.Log = n.log.Stores()
	if err := checks.CheckFlags(); err != nil {
		return nil, err
	}
	if err := n.log.SettleLeftovers(); err != nil {
		return nil, err
	}
	place, err := checks.CheckClone()
	if err != nil {
		return nil, err
	}
	if err := n.log.DiscardIfStuck(cfg.dialer(), n.Clock); err != nil {
		return nil, err
	}
	if err := n.listen(); err != nil {
		return nil, err
	}
	n.buildComponents(directoryID, place)
	return n, nil
}

// newNode returns a Node with the parts that need neither the log nor the listener.
func newNode(cfg Config, id string, f *fsm.FSM, s *snapshotstore.Store, r *rejoin.State) *Node {
	n := &Node{
		cfg:       cfg,
		id:        id,
		started:   time.Now(),
		logger:    cfg.Logger,
		fsm:       f,
		snapshots: s,
		Disk:      disk.New(cfg.Dir, cfg.MinFree, cfg.Hooks.Room, cfg.Logger),
		recovery:  r,
		freshness: flow.NewFreshness(f),
		Health:    health.NewTracker(cfg.Logger, cfg.Registerer),
		Clock:     peers.NewClock(cfg.Now),
		Life:      raftnode.NewLifecycle(cfg.OnFatal, cfg.Logger, cfg.Registerer),
		raft:      raftnode.NewRaft(id, f),
	}
	n.identity = raftnode.NewIdentity(f, n.raftDir())

	s.Attach(id, f.StopOnWriteError)
	persisting, _ := progress.Track(context.Background()) // For those who wait for a snapshot.
	persisting, cancel := context.WithCancel(persisting)
	n.cancelPersist = cancel
	n.Machine = &raftnode.Machine{
		FSM:           f,
		Persisting:    persisting,
		AfterApply:    cfg.Hooks.AfterApply,
		BeforeRestore: cfg.Hooks.BeforeRestore,
		Named:         func(clusterID string) error { return gossip.SaveClusterID(n.raftDir(), clusterID) },
		Cluster:       n.identity.Persisted(),
		Installs: raftnode.Counter(cfg.Registerer, "deucalion_raft_snapshot_installs_total",
			"Snapshots from other nodes that this node has installed. A steady rate indicates a snapshot install loop (hashicorp/raft#697): if a quorum of the others is intact, move the data directory aside and let the node rejoin."),
	}
	return n
}

// CheckRebuild must be called before snapshotstore.Open, which deletes the data of a node that has exited
// because its outdated data left no space for a catch-up. It asks the other voters again, and cancels
// the deletion unless they can still replace the data. The node then tries again when they can.
func CheckRebuild(cfg Config) error {
	grounds, requested, err := snapshotstore.RebuildRequested(cfg.Dir)
	if err != nil || !requested {
		return err
	}
	cfg, err = cfg.withDefaults()
	if err != nil {
		return err
	}
	return maintenance.ConfirmRebuild(cfg.Dir, grounds, cfg.dialer(), peers.NewClock(cfg.Now), cfg.Logger)
}

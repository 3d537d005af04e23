// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/cluster/recovery"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
)

// Raft's times. A leader that cannot reach a majority steps down after the lease; nobody else is elected before the
// heartbeat timeout. The lease must stay well below it. Shorter times fail over sooner and lose the leadership on a
// busy machine again and again. After a kill -9 of the leader the next write takes more than this time, for the
// pre-vote of the first candidate is refused by a follower that still believes in the dead leader, and a second
// timeout passes.
const (
	heartbeatTimeout = 700 * time.Millisecond
	leaderLease      = 400 * time.Millisecond
	// commitTimeout is how soon an idle follower learns that an entry is committed, at the price of an empty
	// message that often.
	commitTimeout = 10 * time.Millisecond
	// initialTrailingLogs holds until the mean size of an entry is known.
	initialTrailingLogs = 1024
)

// raftConfig returns Raft's configuration. Raft's own snapshot trigger counts entries only and is switched off; see
// snapshotter.go.
func raftConfig(id string, logger *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(id)
	c.HeartbeatTimeout = heartbeatTimeout
	c.ElectionTimeout = heartbeatTimeout
	c.LeaderLeaseTimeout = leaderLease
	c.MaxAppendEntries = flow.GroupEntries // Raft queues up to 128 times as many entries for the FSM
	c.BatchApplyCh = true                  // a whole group fits into its queue
	c.ShutdownOnRemove = false
	c.TrailingLogs = initialTrailingLogs
	c.SnapshotInterval = 1000 * time.Hour
	c.SnapshotThreshold = math.MaxUint64
	c.NoSnapshotRestoreOnStart = true // the FSM has been opened from the newest snapshot
	c.NoLegacyTelemetry = true
	c.Logger = liblog.New(logger, "raft", snapshots.ErrFetching) // which it logs again and again
	return c
}

// ServeFiles lets other nodes fetch files of a kind, see package files. Called before Start.
func (n *Node) ServeFiles(name string, k files.Kind) { n.fileKinds[name] = k }

// FetchedLately tells whether another node fetches such files, or lately did.
func (n *Node) FetchedLately(kind, id string) bool { return n.files.InUse(kind, id) }

// Start joins the cluster, or begins to look for it. It returns as soon as this node answers the others; Ready tells when it may
// serve. After an error the node has ended.
func (n *Node) Start() (err error) {
	defer func() {
		if err != nil {
			n.stopOnce.Do(func() { n.stopErr = n.abort() })
			err = errors.Join(durable.Explain(err, n.cfg.Dir), n.stopErr)
		}
	}()
	hadState, err := raft.HasExistingState(n.log.Log, n.log.Stable, n.snapshots)
	if err != nil {
		return err
	}
	n.files = files.NewServer(n.fileKinds, n.cfg.SnapshotMaxRate, n.metrics.snapshotSent, n.logger)
	if err := n.startRaft(); err != nil {
		return err
	}
	if err := n.startGossip(); err != nil {
		return err
	}
	// Before the first report is served, because peers read a missing attribute as a vote.
	n.Tell(attrSettings, func() any { return n.ownValues() })
	n.Tell(attrLabels, func() any { return n.ownSettings().ExternalLabels })
	n.handleCalls()
	n.calls.Serve()
	n.registerGauges(n.cfg.Registerer)
	n.startLoops()
	n.logger.Info("Cluster node started", "address", n.advertise.Address, "has_state", hadState, "recovering", n.recovery.Reason())
	return nil
}

func (n *Node) startRaft() (err error) {
	n.transport = raftnet.New(raftnet.Config{
		Door: n.door, Advertise: n.advertise.Address, Address: n.address, Recovery: n.recovery, Disk: n.disk, Committed: n.committed,
		View:   raftnet.View{Cluster: n.clusterID, Term: func() uint64 { return n.raft.CurrentTerm() }, Servers: n.servers},
		Logger: liblog.New(n.logger, "raft-net", snapshots.ErrFetching),
	})
	n.log.CountReads(true) // NewRaft reads all that is to be replayed; its size counts for the next snapshot
	rc := raftConfig(n.id, n.logger)
	rc.CommitTimeout = n.cfg.Hooks.CommitTimeout
	n.raft, err = raft.NewRaft(rc, n.machine, n.log.Log, n.log.Stable, n.core.snapshots, n.transport)
	n.log.CountReads(false)
	if err != nil {
		_ = n.transport.Close()
		return fmt.Errorf("raft: %w", err)
	}
	n.running.Store(n.raft)
	n.transport.Start()
	return nil
}

func (n *Node) startGossip() (err error) {
	n.gossip, err = gossip.Start(gossip.Config{
		ID: n.id, Door: n.door, Calls: n.calls, Advertise: n.advertise, Peers: n.cfg.Peers, Find: n.findSiblings, SeenFile: filepath.Join(n.raftDir(), gossip.SeenFile),
		Meta: n.meta, Members: n.others, Foreign: n.founder.metForeign, Changed: n.table.Change, Obstacle: n.founder.obstacles.Note,
		Logger: n.logger, Registerer: n.cfg.Registerer,
	})
	return err
}

// handleCalls says what this node answers to others. Features have added theirs.
func (n *Node) handleCalls() {
	instance := identity.Random(8)
	wire.HandleJSON(n.calls, gossip.CallWho, func(context.Context, struct{}) (gossip.Who, error) {
		return gossip.Who{ID: n.id, Instance: instance}, nil
	})
	wire.HandleJSON(n.calls, peers.Call, n.report)
	wire.HandleJSON(n.calls, callReserve, n.founder.reserve)
	wire.HandleJSON(n.calls, callRemoved, n.handleRemoved)
	n.calls.Handle(callPropose, MaxEntryBytes, n.handlePropose)
	n.calls.Handle(callReadIndex, stateBytes, n.handleReadIndex)
	n.calls.Handle(callTerm, 0, n.handleTerm)
	wire.HandleLater(n.calls, callAwait, func(ctx context.Context, a awaited) (none struct{}, err error) {
		return none, n.AwaitHere(ctx, a.Index, a.Task)
	})
	serveChange(n.core, callTransfer, n.transferHere)
	serveChange(n.core, callRemove, n.removeHere)
	serveChange(n.core, callReload, n.reloadHere)
	n.calls.HandleHTTP(files.Path, n.files)
}

// startLoops starts what lives until Shutdown.
func (n *Node) startLoops() {
	n.Show("elections", func() any { return n.elections.List() })
	n.Show("snapshot_time", func() any { return n.core.snapshots.NewestTime() })
	n.Show("blocks_bytes", func() any { return n.fsm.Storage().BlocksSize() })
	n.Show(fieldDifferences, n.differencesStatus)
	n.Tell(toldRepair, func() any {
		if n.repairs.Load() {
			return true
		}
		return nil
	})
	n.AddDuty(Duty{Name: "settings", Every: settingsEvery, Do: n.keepSettings, OnReload: true})
	n.AddDuty(Duty{Name: "membership", Every: membersEvery, Do: n.reconcile})
	if n.cfg.Siblings != nil {
		n.AddDuty(Duty{Name: "dismissal", Every: siblingsEvery, Do: (&dismissal{membership: n.membership}).keep})
	}
	n.Go(n.watchLeader)
	n.Go(n.lead)
	n.Go(n.founder.run)
	n.Go(n.rejoin)
	n.Go(n.watcher.run)
	n.Go(n.keepFresh)
	n.Go(n.snapshotter.run)
	n.Go(n.files.Expire)
	n.Go(n.fetcher.Run)
	n.Go(n.watchFSM)
	n.Go(n.watchDamage)
	n.Go(n.watchSettings)
}

// rejoin gives a node that recovers its vote back.
func (n *Node) rejoin(ctx context.Context) {
	n.recovery.Rejoin(ctx, recovery.Node{
		ID: n.id, Started: n.started, Wait: n.cfg.RecoveryWait, Ephemeral: n.cfg.EphemeralDir, Term: n.raft.CurrentTerm, Voters: n.Voters,
		Seen: func() (ids []string) {
			for _, m := range n.gossip.Members() {
				ids = append(ids, m.ID)
			}
			return ids
		},
		Ask: n.table.Ask, Applied: n.applied,
		Fresh: func() bool { _, known := n.fresh.Age(); return known },
	})
}

// watchFSM takes a node whose state machine has failed out of Raft, so that it neither acknowledges nor leads. The
// process goes on, mostly: it can be looked at, and its Ready error says why. One that waits for its repair keeps its vote.
func (n *Node) watchFSM(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-n.fsm.Failed():
	}
	err := n.fsm.Err()
	ends := errors.Is(err, entry.ErrNewer) || // there is nothing to look at but the version
		errors.Is(err, durable.ErrWrite) || // like a write to the log that fails
		durable.Refused(err) // too many open files, say: a new process may have more luck
	if n.fsm.Damage() != nil && !ends {
		if n.onlyVote(ctx); ctx.Err() != nil {
			return
		}
	}
	n.logger.Error("The state machine has stopped; this node takes no part any more", "err", err)
	n.endRaft()
	if ends {
		n.fatal(durable.Explain(err, n.cfg.Dir))
	}
	// Only the end closes Raft's transport, and answers what Raft has forgotten. Else each message of the other nodes would
	// keep a connection and a goroutine for as long as this process goes on.
	if n.await(ctx, n.endRaft()) == nil {
		n.raftEnded()
	}
}

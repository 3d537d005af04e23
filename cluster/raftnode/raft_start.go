// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/internal/logging"
)

// initialTrailingLogs applies until the mean entry size is known. See updateTrailingLogs in package
// maintenance.
const initialTrailingLogs = 1024

// RaftConfig is what Raft needs to start. All fields are required.
type RaftConfig struct {
	ElectionTimeout time.Duration
	CommitTimeout   time.Duration

	Identity  *Identity
	Network   *Network
	Machine   *Machine
	Log       *raftlog.Stores
	Snapshots raft.SnapshotStore
	Recovery  *rejoin.State
	Space     func() disk.Reserve // Returns the free disk space, which limits replication.
}

// Start starts Raft and its transport.
func (h *Raft) Start(c RaftConfig) error {
	table := c.Network.Peers()
	transport := newTransport(TransportConfig{
		Door:          c.Network.Listener(),
		Advertise:     c.Network.Advertised().Current(),
		Address:       c.Network.Address,
		Recovery:      c.Recovery,
		Space:         c.Space,
		Committed:     h.CommitIndex,
		CommitLimit:   h.commitLimit,
		Backlogged:    func(id string) bool { return mayLimitCommit(table.Get(id)) },
		IdlePause:     func(id string) time.Duration { return h.idlePause(table, id, c.ElectionTimeout) },
		FollowerState: func(id string, term uint64) (bool, bool) { return h.followerState(table, id, term) },
		Log:           c.Log.Log,
		SegmentBytes:  c.Log.SegmentBytes(),
		View:          TransportView{Cluster: c.Identity.ClusterID, Term: h.Term, Servers: h.Servers},
		Logger:        logging.New(c.Network.peerLogger(), "raft-net", snapshotstore.ErrFetching),
	})
	h.transport = transport
	rc := raftConfig(h.id, c.ElectionTimeout, c.Network.peerLogger())
	rc.CommitTimeout = c.CommitTimeout
	// NewRaft reads every entry that will be replayed. Their size counts toward the next snapshot.
	c.Log.CountReads(true)
	log := transport.WatchLog(raftlog.WithoutPayloads(c.Log.Log))
	r, err := raft.NewRaft(rc, c.Machine, log, c.Log.Stable, c.Snapshots, transport)
	c.Log.CountReads(false)
	if err != nil {
		_ = transport.Close()
		return fmt.Errorf("raft: %w", err)
	}
	h.instance.Store(r)
	transport.Start()
	return nil
}

// followerState implements TransportConfig.FollowerState.
func (h *Raft) followerState(table *peers.Table, id string, term uint64) (isFollower, isDown bool) {
	if h.Get() == nil {
		return false, false
	}
	current, isLeader := h.LeadingTerm()
	isMember := slices.ContainsFunc(h.Servers(), func(s raft.Server) bool { return string(s.ID) == id })
	return isLeader && current == term && isMember, !table.Liveness(id).Alive()
}

// idlePause returns how long the leader may send no log messages to the idle follower id. These
// messages keep a follower with a shorter election timeout than the leader's from timing out, as the
// heartbeats are too rare for it.
//
// There is no pause during a leadership transfer. Raft rejects all writes until the successor has
// answered a last request, which is empty if the request before it has brought the last entries.
func (h *Raft) idlePause(table *peers.Table, id string, electionTimeout time.Duration) time.Duration {
	if h.IsTransferring() {
		return 0
	}
	r, _ := table.Get(id)
	return min(electionTimeout, cmp.Or(r.Process.ElectionTimeout, electionTimeout)) / 4
}

// raftConfig returns the configuration for hashicorp/raft. Raft's own snapshot trigger is disabled
// because it only counts entries; the snapshotter replaces it.
func raftConfig(id string, electionTimeout time.Duration, logger *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(id)
	c.HeartbeatTimeout = electionTimeout
	c.ElectionTimeout = electionTimeout // The elector raises it while there is no leader.
	// The lease only makes a leader without a quorum step down. No read or write relies on it.
	c.LeaderLeaseTimeout = electionTimeout
	c.MaxAppendEntries = BatchEntries
	c.BatchApplyCh = true // Lets a whole group of proposals fit into Raft's queue.
	c.ShutdownOnRemove = false
	c.TrailingLogs = initialTrailingLogs
	c.SnapshotInterval = 1000 * time.Hour
	c.SnapshotThreshold = math.MaxUint64
	c.NoSnapshotRestoreOnStart = true // The FSM was already opened from the newest snapshot.
	c.NoLegacyTelemetry = true
	c.Logger = logging.New(logger, "raft", snapshotstore.ErrFetching) // Raft logs this expected error on every retry.
	return c
}

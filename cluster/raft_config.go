// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"log/slog"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
)

const (
	// A leader that cannot reach a quorum steps down after leaderLease, and no other node is
	// elected before heartbeatTimeout, so the lease must stay well below the timeout. Shorter
	// values fail over sooner, but a busy machine then loses the leadership repeatedly.
	//
	// After a kill -9 of the leader, the next write takes longer than heartbeatTimeout: a follower
	// that still trusts the dead leader rejects the first candidate's pre-vote, and a second
	// timeout has to pass.
	heartbeatTimeout = 700 * time.Millisecond
	leaderLease      = 400 * time.Millisecond

	// commitTimeout is how soon an idle follower learns that an entry is committed. Package
	// raftnet pauses the empty messages that it triggers once the follower is up to date.
	commitTimeout = 10 * time.Millisecond

	// initialTrailingLogs applies until the mean entry size is known. See updateTrailingLogs.
	initialTrailingLogs = 1024
)

// raftConfig returns the configuration for hashicorp/raft. Raft's own snapshot trigger is disabled
// because it only counts entries; the snapshotter replaces it.
func raftConfig(id string, logger *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(id)
	c.HeartbeatTimeout = heartbeatTimeout
	c.ElectionTimeout = heartbeatTimeout
	c.LeaderLeaseTimeout = leaderLease
	c.MaxAppendEntries = raftnet.BatchEntries
	c.BatchApplyCh = true // Lets a whole group of proposals fit into Raft's queue.
	c.ShutdownOnRemove = false
	c.TrailingLogs = initialTrailingLogs
	c.SnapshotInterval = 1000 * time.Hour
	c.SnapshotThreshold = math.MaxUint64
	c.NoSnapshotRestoreOnStart = true // The FSM was already opened from the newest snapshot.
	c.NoLegacyTelemetry = true
	c.Logger = liblog.New(logger, "raft", snapshots.ErrFetching) // Raft logs this expected error on every retry.
	return c
}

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
	// commitTimeout is how soon an idle follower learns that an entry is committed. Package
	// raftnet pauses the empty messages that it triggers once the follower is up to date.
	commitTimeout = 10 * time.Millisecond

	// initialTrailingLogs applies until the mean entry size is known. See updateTrailingLogs.
	initialTrailingLogs = 1024
)

// raftConfig returns the configuration for hashicorp/raft. Raft's own snapshot trigger is disabled
// because it only counts entries; the snapshotter replaces it.
func raftConfig(id string, electionTimeout time.Duration, logger *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(id)
	c.HeartbeatTimeout = electionTimeout
	c.ElectionTimeout = electionTimeout // The elector raises it while there is no leader.
	// The lease only makes a leader without a quorum step down. No read or write relies on it.
	c.LeaderLeaseTimeout = electionTimeout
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

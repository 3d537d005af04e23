// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"errors"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

// Errors that callers can match with errors.Is.
var (
	// ErrNoLeader means that the cluster had no reachable leader before the caller's deadline. A
	// proposed entry may or may not have been committed. Entries are idempotent, so the caller may
	// propose it again.
	ErrNoLeader = raftnode.ErrNoLeader
	// ErrOverloaded means that too many bytes are in flight, or are waiting to be flushed. The entry
	// was not proposed; retry later.
	ErrOverloaded = raftnode.ErrOverloaded
	// ErrDiskFull means that this node, the leader or a majority of the nodes is low on disk space.
	// The entry was not proposed; retry later.
	ErrDiskFull = raftnode.ErrDiskFull
	// ErrTooLarge means that the entry exceeds MaxEntryBytes. It will never be accepted.
	ErrTooLarge = raftnode.ErrTooLarge
	// ErrBadEntry means that no node could apply the entry. It was not proposed and will never be
	// accepted.
	ErrBadEntry = raftnode.ErrBadEntry
	// ErrClockOff means that this node's clock disagrees with the clocks of the other nodes.
	ErrClockOff = peers.ErrClockOff
	// ErrStopped means that this node is shutting down or was removed from the cluster.
	ErrStopped = raftnode.ErrStopped
	// ErrFSMFailed means that this node's FSM has stopped after an error.
	ErrFSMFailed = raftnode.ErrFSMFailed
	// ErrNotReady is wrapped by every error that Node.Ready returns.
	ErrNotReady = errors.New("not ready")
	// ErrCompacted means that the requested entry is not in this node's log.
	ErrCompacted = raftlog.ErrCompacted
	// ErrUnknownNode means that the node is not in the Raft configuration.
	ErrUnknownNode = raftnode.ErrUnknownNode
	// ErrRejected means that the request is unsafe in the cluster's current state. Nothing was
	// changed.
	ErrRejected = raftnode.ErrRejected
	// ErrTransfer means that a leadership transfer was attempted but did not elect its target.
	ErrTransfer = raftnode.ErrTransfer
)

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"errors"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/machine"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// Errors that callers tell apart with errors.Is. Those of other packages have their meaning there.
var (
	// ErrNoLeader: the cluster has no leader, or it cannot be reached, and the caller's time is over. Whether the
	// entry was committed is not known; entries are idempotent, so the caller may send it again.
	ErrNoLeader   = errors.New("no leader")
	ErrOverloaded = flow.ErrOverloaded
	// ErrDiskFull: there is too little room on the disk of this node, of the leader, or of a majority; nothing was
	// proposed. Come back later.
	ErrDiskFull = durable.ErrFull
	// ErrTooLarge: the entry exceeds MaxEntryBytes; it will never be accepted.
	ErrTooLarge = wire.ErrTooLarge
	// ErrBadEntry: no node could apply the entry, so it was not proposed. It will never be accepted.
	ErrBadEntry = errors.New("entry refused")
	ErrClockOff = peers.ErrClockOff
	// ErrStopped: this node is shutting down.
	ErrStopped   = errors.New("node is stopping")
	ErrFSMFailed = machine.ErrFailed
	// ErrNotReady is what Ready wraps.
	ErrNotReady  = errors.New("not ready")
	ErrCompacted = raftlog.ErrCompacted
	// ErrLevel: a member is too old for what was asked.
	ErrLevel = errors.New("not all members know this kind of entry")
	// ErrUnknownNode: there is no such node in the configuration.
	ErrUnknownNode = errors.New("no such node")
	// ErrRefused: what was asked for would do harm as things are; nothing was done.
	ErrRefused = errors.New("refused")
	// ErrTransfer: the leadership has not gone where it was sent.
	ErrTransfer = errors.New("leadership not transferred")

	// errNotLeader is the leader-only calls' refusal; it never leaves the package.
	errNotLeader = errors.New("not the leader")
)

// sentinels are the errors that travel between nodes.
func sentinels() map[string]error {
	return map[string]error{
		"no-leader": ErrNoLeader, "not-leader": errNotLeader, "overloaded": ErrOverloaded, "disk-full": ErrDiskFull,
		"bad-entry": ErrBadEntry, "stopped": ErrStopped, "fsm-failed": ErrFSMFailed,
		"unknown-node": ErrUnknownNode, "refused": ErrRefused, "transfer": ErrTransfer,
	}
}

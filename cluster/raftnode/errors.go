// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"errors"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// The errors that cross package and node boundaries. Package cluster exports and documents them.
var (
	ErrNoLeader    = errors.New("no leader")
	ErrBadEntry    = errors.New("entry refused")
	ErrStopped     = errors.New("node is stopping")
	ErrUnknownNode = errors.New("no such node")
	ErrRejected    = errors.New("refused")
	ErrTransfer    = errors.New("leadership not transferred")
	ErrOverloaded  = flow.ErrOverloaded
	ErrDiskFull    = durable.ErrDiskFull
	ErrTooLarge    = transport.ErrTooLarge
	ErrFSMFailed   = ErrMachineFailed
)

// ErrNotLeader is returned by operations that only the leader may perform. It is retried.
var ErrNotLeader = errors.New("not the leader")

// wireErrors returns the errors that keep their identity across an RPC, by their name on the wire.
// The receiver strips the text of the sentinel from the message, so keep those texts stable too.
func wireErrors() map[string]error {
	return map[string]error{
		"no-leader":    ErrNoLeader,
		"not-leader":   ErrNotLeader,
		"overloaded":   ErrOverloaded,
		"disk-full":    ErrDiskFull,
		"bad-entry":    ErrBadEntry,
		"stopped":      ErrStopped,
		"fsm-failed":   ErrFSMFailed,
		"unknown-node": ErrUnknownNode,
		"refused":      ErrRejected,
		"transfer":     ErrTransfer,
	}
}

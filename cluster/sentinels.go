// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"errors"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/machine"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// The errors that cross package and node boundaries. Package cluster exports and documents them.
var (
	errNoLeader    = errors.New("no leader")
	errBadEntry    = errors.New("entry refused")
	errStopped     = errors.New("node is stopping")
	errLevel       = errors.New("the upgrade of the cluster is not complete")
	errUnknownNode = errors.New("no such node")
	errRejected    = errors.New("refused")
	errTransfer    = errors.New("leadership not transferred")
	errOverloaded  = flow.ErrOverloaded
	errDiskFull    = durable.ErrDiskFull
	errTooLarge    = wire.ErrTooLarge
	errFSMFailed   = machine.ErrFailed
)

// errNotLeader is returned by operations that only the leader may perform. It is retried.
var errNotLeader = errors.New("not the leader")

// wireErrors returns the errors that keep their identity across an RPC, by their name on the wire.
// The receiver strips the text of the sentinel from the message, so keep those texts stable too.
func wireErrors() map[string]error {
	return map[string]error{
		"no-leader":    errNoLeader,
		"not-leader":   errNotLeader,
		"overloaded":   errOverloaded,
		"disk-full":    errDiskFull,
		"bad-entry":    errBadEntry,
		"stopped":      errStopped,
		"fsm-failed":   errFSMFailed,
		"unknown-node": errUnknownNode,
		"refused":      errRejected,
		"transfer":     errTransfer,
	}
}

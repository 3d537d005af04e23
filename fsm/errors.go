// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"errors"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

var (
	// ErrTermOver is returned for a write whose fencing term is over, because another leader has
	// taken over.
	ErrTermOver = kv.ErrTermOver
	// ErrBehind is returned for a batch whose apparently new series exceed the series limit, if
	// this node is too far behind the log to determine whether the cluster already has them.
	ErrBehind = errors.New("this node is too far behind the log to determine whether the series are new; try again")
	// ErrUnknownTask is returned for a tombstone cleanup, user snapshot, digest or import that this
	// node has no record of.
	ErrUnknownTask = errors.New("unknown task")
	// ErrLowDisk is returned if a node skipped a user snapshot for lack of free disk space.
	ErrLowDisk = errors.New("the disk is nearly full")
	// ErrSkipImport is returned by ImportFiles.Ensure to skip an import. That is allowed only if
	// this is the last remaining node, because its state would diverge from that of any other.
	ErrSkipImport = errors.New("import skipped")
	// ErrClosed is returned by waits that Close interrupts.
	ErrClosed = errors.New("state machine is closed")
)

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

// The code in rebuild*.go lets a node catch up whose disk cannot hold both its outdated state and
// the leader's snapshot. The node exits, deletes its state at the next start, and then recovers
// like a node that has lost its log (see package rejoin).
//
// It deletes the whole state and not just the obsolete blocks, because a state that lacks blocks
// must never be queried, offered to a peer or used to apply an entry.
//
// A rebuild is automatic and loses nothing, because it waits until all other voters are healthy.
// For the forced recovery of a cluster that has lost its quorum, see package cluster/recovery.

import (
	"context"
	"errors"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// ErrRebuildRequested is the error with which a node exits for a rebuild.
var ErrRebuildRequested = errors.New("the leader's snapshot only fits on the disk without this node's outdated data; " +
	"the next start deletes that data and catches up from the other nodes")

// Shortage describes an offered snapshot that did not fit on the disk.
type Shortage struct {
	Leader string // The ID of the node that offered it.
	Index  uint64
	// MissingBytes is the part of TotalBytes that the local state cannot supply.
	MissingBytes, TotalBytes int64
}

// Helps reports whether the snapshot fits after a rebuild, and only then. spare is the free space
// above --storage.min-free, and freeable is the result of FreeableBytes.
func (s Shortage) Helps(spare, freeable int64) bool {
	margin := s.TotalBytes / 20 // The leader's next snapshot may be larger.
	fitsNow := s.MissingBytes <= spare
	fitsAfterRebuild := s.TotalBytes+margin <= spare+freeable
	return !fitsNow && fitsAfterRebuild
}

// Safe reports whether node self may delete its state. All other voters must be healthy, and those
// whose state is at least as new as the snapshot must form a quorum.
func (s Shortage) Safe(self string, voters []peers.Status) bool {
	others := slices.DeleteFunc(slices.Clone(voters), func(v peers.Status) bool { return v.ID == self })
	copies := 0
	for _, v := range others {
		healthy := v.Role != peers.RoleUnreachable && v.CanVote() && v.Damaged == ""
		if !healthy {
			return false
		}
		if v.AppliedIndex >= s.Index {
			copies++
		}
	}
	return copies >= peers.Majority(len(voters))
}

// RebuildTarget holds the methods that Node, which is released, cannot gain: those of a node that
// has a disk budget, and that can start a rebuild if a catch-up exceeds the budget.
type RebuildTarget interface {
	// RequestSnapshot returns nil once another node has a snapshot at index or later.
	RequestSnapshot(ctx context.Context, node string, index uint64) error
	Reserve(bytes int64, shrinks bool) (*diskbudget.Reservation, error)
	// BlockBytes returns the size of the live blocks.
	BlockBytes() int64
	// ReportShortage is called for each offer that does not fit. It must not block.
	ReportShortage(Shortage)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

// This file decides which log entries may use the disk space below --storage.min-free. That
// reserve exists to end a shortage, so it admits everything except new samples and imports: the
// bucket catalog, deletes, cleanups, retention and membership.
//
// Monitor detects the shortage. The reservations that compactions and imports
// make for their output are a different matter; see package storage/diskbudget.

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// ReserveMargin is the space that every admitted entry leaves for those that start a term. Raft
// writes them without asking, and no read is confirmed until they are committed.
const ReserveMargin = 256 << 10

// backlogDivisor sets the part of --storage.min-free that a lagging follower keeps, so that it can
// still fetch a snapshot after a cleanup.
const backlogDivisor = 4

var (
	// ErrShortage is the error for samples and imports while no quorum has space.
	ErrShortage = fmt.Errorf("%w: no majority of the nodes has more free space than --storage.min-free", durable.ErrDiskFull)
	// ErrHandingOver means that the entry should be proposed again on the next leader.
	ErrHandingOver = errors.New("transferring leadership because the disk is nearly full")
)

// Reserve holds the inputs of the decisions. Sizes are in bytes.
type Reserve struct {
	Level         Level
	Free, MinFree int64
	// Preallocated is what the log can still write without taking anything from Free.
	Preallocated int64
	// These are the results of the methods of Monitor.
	Shortage, QuorumHasSpace bool
	// LogFull is set while the log has to shrink before it takes more of a backlog.
	LogFull bool
}

// ReserveOf returns the fields that d reports.
func ReserveOf(d *Monitor) Reserve {
	return Reserve{Level: d.Level(), Free: d.Free(), Shortage: d.Shortage(), QuorumHasSpace: d.QuorumHasSpace()}
}

// Exhausted reports whether nothing but the preallocated log can be written.
func (s Reserve) Exhausted() bool { return s.Level == Critical && s.Free < ReserveMargin }

// NeedsLogSpace reports whether the node should free all that its log can spare. Only another program
// takes a disk that far.
func (s Reserve) NeedsLogSpace() bool {
	return s.Level == Critical && s.Free < s.MinFree/backlogDivisor/2
}

func (s Reserve) fits(bytes int) bool {
	return s.Level != Critical || int64(bytes)+ReserveMargin <= s.Free+s.Preallocated
}

// CheckProposal returns an error if the leader must not add an entry to the log.
func (s Reserve) CheckProposal(data []byte) error {
	grows, fits := entry.AddsData(data), s.fits(len(data))
	switch {
	case grows && s.Shortage:
		return ErrShortage
	case s.Level == Critical && !s.Shortage && (grows || !fits):
		return ErrHandingOver
	case !fits:
		return fmt.Errorf("%w: the leader has only %d bytes free", durable.ErrDiskFull, s.Free)
	}
	return nil
}

// Follows reports whether a follower accepts the entries of a request.
//
// A low follower accepts samples too, because the entries that free its disk come after them. At the
// critical level, it does so only if the quorum may need it.
func (s Reserve) Follows(r *raft.AppendEntriesRequest) bool {
	if s.Level == OK || len(r.Entries) == 0 {
		return true
	}
	var bytes int
	for _, e := range r.Entries {
		bytes += len(e.Data)
	}
	switch {
	case !s.fits(bytes):
		return false
	case !slices.ContainsFunc(r.Entries, addsData), s.Level == Low:
		return true
	case s.QuorumHasSpace:
		return false
	}
	// Samples that were in flight when the disks filled up must not block the log permanently.
	makesCurrent := r.Entries[len(r.Entries)-1].Index >= r.LeaderCommitIndex
	return makesCurrent || s.Free >= s.MinFree/backlogDivisor
}

// Postpones reports whether a follower makes the entries of a request wait for its log to shrink. Only
// committed entries wait, because no write depends on them directly.
func (s Reserve) Postpones(r *raft.AppendEntriesRequest) bool {
	if !s.LogFull || !slices.ContainsFunc(r.Entries, addsData) {
		return false
	}
	return r.Entries[len(r.Entries)-1].Index <= r.LeaderCommitIndex
}

func addsData(e *raft.Log) bool { return e.Type == raft.LogCommand && entry.AddsData(e.Data) }

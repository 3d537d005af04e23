// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// NodeState describes the node's state outside the log and stable store. OpenVerified checks the
// stores against it.
type NodeState struct {
	// Snapshot and SnapshotTerm are the index and term of the newest valid snapshot, or 0 if there
	// is none. Damaged is the highest index of any corrupt snapshot.
	Snapshot, SnapshotTerm, Damaged uint64
	// New is true if the node had no ID before this startup. TermLost is true if the node has lost
	// its persisted term, in which case the term is raised to match the log and snapshot.
	New, TermLost bool
	// OtherLog is true if the local log has diverged from the cluster's log.
	OtherLog bool
}

// verify checks that the log, end marker, snapshots and stable store are consistent.
func (s *Stores) verify(k NodeState) error {
	if s.options.Kind == WAL {
		if err := verifyUnlisted(s.base.dir); err != nil {
			return err
		}
	}
	if err := s.undoPartialBootstrap(k); err != nil {
		return err
	}
	lastTerm, err := verifyLog(s.base, k.Snapshot, s.options.Logger)
	if err != nil {
		return err
	}
	if err := s.verifyBounds(k); err != nil {
		return err
	}
	return s.verifyTerm(max(lastTerm, k.SnapshotTerm), k.TermLost)
}

// undoPartialBootstrap reverts a bootstrap that crashed between its two writes, term 1 and the
// first entry. The node has neither voted nor acknowledged anything, but Raft would treat it as
// having existing state, and it would wait forever.
func (s *Stores) undoPartialBootstrap(k NodeState) error {
	last, err := s.Log.LastIndex()
	if err != nil || last > 0 || k.Snapshot > 0 {
		return err
	}
	term, err := s.Term()
	if err != nil || term != 1 {
		return err
	}
	if vote, err := s.stable.GetUint64(keyLastVoteTerm); err != nil || vote > 0 {
		return err
	}
	return s.SetTerm(0)
}

// errSnapshotLost means that entries are lost although the log itself may be intact.
var errSnapshotLost = errors.New("the log cannot replace a corrupt snapshot")

// verifyBounds checks the first and last index of the log against the snapshots. Raft would panic
// on a gap, and a node that silently forgets acknowledged entries can cause the whole cluster to
// lose them.
func (s *Stores) verifyBounds(k NodeState) error {
	first, last, err := Bounds(s.Log)
	if err != nil {
		return err
	}
	corrupt := func(format string, args ...any) error {
		return &CorruptionError{PartLog, s.base.dir, fmt.Errorf(format, args...)}
	}
	switch {
	case k.Damaged > k.Snapshot && last < k.Damaged:
		return corrupt("%w: the snapshot is at index %d, and the log ends at index %d", errSnapshotLost, k.Damaged, last)
	case last == 0:
		return nil
	case last < k.Snapshot:
		// The process crashed after InstallSnapshot but before clearing the old log. Appending
		// after the snapshot would leave a gap, which the log store rejects.
		s.options.Logger.Info("Clearing the Raft log because an installed snapshot supersedes it",
			"log_last", last, "snapshot", k.Snapshot)
		return s.Log.DeleteRange(first, last)
	case first > k.Snapshot+1:
		return corrupt("the newest valid snapshot is at index %d, but the log begins at index %d", k.Snapshot, first)
	}
	return nil
}

// verifyTerm checks that the current term is not below least, the highest term in the log and
// snapshot. If the node is known to have lost its term, the term is set to least.
func (s *Stores) verifyTerm(least uint64, lost bool) error {
	term, err := s.Term()
	switch {
	case err != nil || term >= least:
		return err
	case term == 0 && lost:
		return s.SetTerm(least)
	}
	err = fmt.Errorf("current term is %d, but there are entries from term %d", term, least)
	return &CorruptionError{PartStable, filepath.Join(s.options.Dir, stableFile), err}
}

// verifyLog checks the entries that Raft reads at startup and returns the term of the last entry.
// The log must reach the end marker, and the last entry and all entries after the newest valid
// snapshot must be intact. Earlier entries are verified when they are read; see guard.GetLog.
func verifyLog(s *checksumLog, snap uint64, logger *slog.Logger) (lastTerm uint64, err error) {
	first, last, err := Bounds(s)
	if err != nil {
		return 0, err
	}
	mark, markTerm := s.end.get()
	if mark > max(last, snap) {
		return 0, &CorruptionError{PartLog, s.dir, fmt.Errorf("log ends at index %d, but entry %d was durable", last, mark)}
	}
	for i := max(first, min(snap+1, last)); i <= last && last > 0; i++ {
		var l raft.Log
		err := s.GetLog(i, &l)
		if errors.Is(err, raft.ErrLogNotFound) {
			err = fmt.Errorf("entry %d is missing from the log, which spans indexes %d to %d", i, first, last)
		}
		if err == nil && i == mark && l.Term != markTerm {
			err = fmt.Errorf("entry %d has term %d, but the end marker recorded term %d", i, l.Term, markTerm)
		}
		switch {
		case err == nil:
			lastTerm = l.Term
		case errors.Is(err, entry.ErrNewer), durable.IsSystemError(err):
			return 0, err // This is no evidence of corruption.
		case i > snap:
			return 0, &CorruptionError{PartLog, s.dir, err}
		default:
			logger.Warn("The last Raft log entry is corrupt; clearing the log because a snapshot covers it", "log", s.dir, "err", err)
			return 0, s.DeleteRange(first, last)
		}
	}
	return lastTerm, nil
}

const (
	// maxOpenAttempts limits the attempts of OpenVerified: one for each part that may be corrupt,
	// one for a lost snapshot, and a final one.
	maxOpenAttempts = 4
	// maxQuarantined is the number of quarantined copies to keep of each file.
	maxQuarantined = 2
)

// OpenVerified opens the stores like Open and verifies their contents. A corrupt part is
// quarantined and recreated empty, which makes the node forget promises that it made to its peers.
// lose is called first and must durably record that loss. If lose returns an error, the part is
// left in place and OpenVerified fails.
func OpenVerified(o Options, k NodeState, lose func(*CorruptionError) error) (*Stores, error) {
	// Until the node has recovered from an earlier loss, a quarantined log may be the last copy.
	prune := !k.TermLost
	_, err := os.Stat(filepath.Join(o.Dir, stableFile))
	if k.New && k.Snapshot > 0 && errors.Is(err, os.ErrNotExist) {
		if err := o.quarantine(&CorruptionError{PartLog, o.Dir, errors.New("the log is missing, but a snapshot exists")}, prune, lose); err != nil {
			return nil, err
		}
		k.TermLost = true
	}
	if k.OtherLog {
		if err := o.quarantine(&CorruptionError{PartLog, o.Dir, errors.New("the log has diverged from the cluster's log")}, prune, lose); err != nil {
			return nil, err
		}
	}
	for attempt := 1; ; attempt++ {
		s, err := Open(o)
		if err == nil {
			if err = s.verify(k); err == nil {
				return s, nil
			}
			err = errors.Join(err, s.Close())
		}
		var d *CorruptionError
		if !errors.As(err, &d) || attempt == maxOpenAttempts {
			return nil, err
		}
		if errors.Is(d, errSnapshotLost) {
			err = lose(d)
		} else {
			err = o.quarantine(d, prune, lose)
		}
		if err != nil {
			return nil, err
		}
		k.TermLost, k.Damaged = true, 0 // The recorded loss covers the corrupt snapshot too.
	}
}

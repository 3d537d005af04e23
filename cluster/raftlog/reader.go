// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// ErrCompacted is returned when the local log no longer holds an entry, or never held it.
var ErrCompacted = errors.New("not in the log")

// Reader reads applied entries from the local log.
type Reader struct {
	Log LogStore
	// Applied returns the FSM's applied index, and Snapshot the index of the newest snapshot.
	Applied, Snapshot func() uint64
}

// AppliedEntry returns the payload of an applied entry, which the caller must not modify. It
// returns nil for Raft's internal entries and ErrCompacted if the entry is not in the local log.
// All but the newest entries are read from disk.
func (r *Reader) AppliedEntry(index uint64) ([]byte, error) {
	if applied := r.Applied(); index > applied {
		return nil, fmt.Errorf("log entry %d is not applied yet; the applied index is %d", index, applied)
	}
	var l raft.Log
	err := r.Log.GetLog(index, &l)
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		return nil, fmt.Errorf("log entry %d: %w", index, ErrCompacted)
	case err != nil:
		return nil, fmt.Errorf("log entry %d: %w", index, err)
	case l.Type != raft.LogCommand:
		return nil, nil
	}
	return l.Data, nil
}

// AppendedAt returns when a leader appended an entry, by its clock. found is false if the entry is
// not in the local log.
func (r *Reader) AppendedAt(index uint64) (_ time.Time, found bool) {
	var l raft.Log
	err := r.Log.GetLog(index, &l) // The log store reports its own errors.
	return l.AppendedAt, err == nil && !l.AppendedAt.IsZero()
}

// FirstLogIndex returns the first index of the local log, or 0 if the log is empty or unreadable.
func (r *Reader) FirstLogIndex() uint64 {
	i, err := r.Log.FirstIndex()
	if err != nil {
		return 0 // The log store reports its own errors.
	}
	return i
}

// AllApplied reports whether every entry in the local log has been applied, which means that the
// log holds no entry whose outcome is still unknown.
func (r *Reader) AllApplied() bool {
	last, err := r.Log.LastIndex()
	return err == nil && r.Applied() >= last
}

// IsCompacted reports whether the entry at index is covered by a snapshot and removed from the log,
// so that no restart of this node can apply it again.
func (r *Reader) IsCompacted(index uint64) bool {
	first, err := r.Log.FirstIndex()
	return err == nil && r.Snapshot() >= index && (first == 0 || first > index)
}

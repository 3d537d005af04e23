// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Contents returns the blocks of all retained snapshots, and the size of the newest snapshot's
// files that the next one may have to write again. That includes both copies of the label segments,
// because a delete can affect all of them.
func (s *Store) Contents() (all []blocks.Files, written int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.retained) == 0 {
		return nil, 0
	}
	for _, x := range s.retained {
		all = append(all, x.manifest.Blocks...)
	}
	newest := s.retained[0].manifest
	for _, b := range newest.Blocks {
		if b.IsMemtable() {
			written += b.Bytes()
		}
	}
	for _, x := range newest.Labels {
		written += 2 * x.Size
	}
	return all, written + newest.State.Size
}

// Repeat stores state as another snapshot with the index, term and configuration of the newest one,
// so Raft need not know about it. It fails if state is of another index.
func (s *Store) Repeat(state raft.FSMSnapshot) error {
	s.mu.Lock()
	var newest storedSnapshot
	if len(s.retained) > 0 {
		newest = *s.retained[0]
	}
	s.mu.Unlock()
	m := newest.Raft
	if m.ID == "" {
		return errors.New("there is no snapshot to repeat")
	}
	to, err := s.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, nil)
	if err != nil {
		return err
	}
	if err := state.Persist(to); err != nil {
		return errors.Join(err, to.Cancel())
	}
	written, err := snapshot.ReadManifest(to.(*sink).dataDir())
	if err == nil && written.Index != newest.manifest.Index {
		err = fmt.Errorf("cannot repeat the snapshot of index %d at index %d", newest.manifest.Index, written.Index)
	}
	if err != nil {
		return errors.Join(err, to.Cancel())
	}
	return to.Close()
}

// DropOlder deletes all snapshots but the newest, and lets the log be truncated up to that one. It
// needs no disk space, but leaves no fallback for corruption until the next snapshot.
func (s *Store) DropOlder() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.retained) > 1 {
		s.logger.Warn("Deleting the older Raft snapshot to free disk space", "snapshot", s.retained[1].Raft.ID)
	}
	s.noFallback = len(s.retained) > 0
	return s.reapLocked(1)
}

// reapLocked deletes the oldest snapshots until at most keep are left.
func (s *Store) reapLocked(keep int) (err error) {
	for len(s.retained) > keep {
		old := s.retained[len(s.retained)-1]
		s.retained = s.retained[:len(s.retained)-1]
		pinned := old.pins > 0 // If so, the last unpin deletes it.
		if !pinned {
			err = errors.Join(err, s.removeLocked(old.Raft.ID))
		}
	}
	return err
}

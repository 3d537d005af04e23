// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	// Kind is how other nodes find the files of snapshots, see files.Kind.
	Kind = "snapshot"
	// keep is how long they stay for a follower that has everything: the leader's Raft comes back to it within ten seconds.
	keep = time.Minute
	// blocksName is the directory of the blocks in a snapshot's directory.
	blocksName = "blocks"
)

// Files serves the files of snapshots to other nodes.
func (s *Store) Files() files.Kind {
	return files.Kind{Keep: keep, Open: func(id string) (set files.Set, err error) {
		if _, set.Release, err = s.pin(id); err != nil {
			return set, err
		}
		set.Dir = s.dataDir(id)
		m, err := snapshot.ReadManifest(set.Dir)
		if err != nil {
			return set, errors.Join(err, set.Release())
		}
		set.Sizes = map[string]int64{m.State.Path: m.State.Size}
		set.AddBlocks(blocksName, m.Blocks)
		return set, nil
	}}
}

// Open implements raft.SnapshotStore. The caller closes the reader, which pins the snapshot.
func (s *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, unpin, err := s.pin(id)
	if err != nil {
		return nil, nil, err
	}
	offer, err := s.offer(m, s.dataDir(id))
	if err != nil {
		return nil, nil, errors.Join(err, unpin())
	}
	m.Size = int64(len(offer)) // the directory may have been made before the node had its id
	return &m, &reader{bytes.NewReader(offer), s.dataDir(id), unpin}, nil
}

// offer makes what a follower is told about m, whose files are in dir.
func (s *Store) offer(m raft.SnapshotMeta, dir string) ([]byte, error) {
	manifest, err := os.ReadFile(filepath.Join(dir, snapshot.ManifestName))
	if err != nil {
		return nil, err
	}
	return encodeOffer(s.node, m, manifest), nil
}

// pin keeps the files of a snapshot until unpin is called, which may be called again. The last unpin removes a snapshot that was to
// be reaped meanwhile.
func (s *Store) pin(id string) (m raft.SnapshotMeta, unpin func() error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.retained, func(x *kept) bool { return x.Raft.ID == id })
	if i < 0 {
		return m, nil, fmt.Errorf("snapshot %s: %w", id, os.ErrNotExist)
	}
	x := s.retained[i]
	x.pins++
	return x.Raft, sync.OnceValue(func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		x.pins--
		if x.pins > 0 || slices.Contains(s.retained, x) {
			return nil
		}
		return s.removeLocked(id)
	}), nil
}

// removeLocked renames first, so that a crash in the middle leaves a .tmp and never half a snapshot.
func (s *Store) removeLocked(id string) error {
	dir := filepath.Join(s.dir, id)
	if err := os.Rename(dir, dir+durable.TmpSuffix); err != nil {
		return err
	}
	return os.RemoveAll(dir + durable.TmpSuffix)
}

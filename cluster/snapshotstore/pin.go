// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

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

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// Kind is the name under which snapshot files are served to other nodes; see transport.FileKind.
	Kind = "snapshot"
	// leaseTTL is how long a snapshot stays pinned after a follower's last download. The leader
	// retries InstallSnapshot within ten seconds.
	leaseTTL = time.Minute
	// blocksName is the subdirectory of a snapshot that holds its blocks.
	blocksName = "blocks"
)

// Files returns the transport.FileKind that serves snapshot files to other nodes.
func (s *Store) Files() transport.FileKind {
	return transport.FileKind{Keep: leaseTTL, Open: func(id string) (set transport.FileSet, err error) {
		x, unpin, err := s.pin(id)
		if err != nil {
			return set, err
		}
		s.setLeased(x, true)
		set = s.filesOf(x)
		set.Failed = s.reportFailure
		set.Release = func() error {
			s.setLeased(x, false)
			return unpin()
		}
		return set, nil
	}}
}

// filesOf returns the files that the manifest of x lists.
func (s *Store) filesOf(x *storedSnapshot) transport.FileSet {
	set := transport.FileSet{Dir: s.dataDir(x.Raft.ID), Files: map[string]blocks.File{}}
	for _, file := range x.manifest.TableFiles() {
		set.Files[file.Path] = file
	}
	set.AddBlocks(blocksName, x.manifest.Blocks)
	return set
}

func (s *Store) setLeased(x *storedSnapshot, leased bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x.leased = leased
}

// BeingFetched returns the snapshot that Raft has offered last and its size, if another node is
// fetching it or has done so within the last minute. It may be older than the retained snapshots, but
// Open still accepts it.
func (s *Store) BeingFetched() (m raft.SnapshotMeta, bytes int64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.offered == nil || !s.offered.leased {
		return m, 0, false
	}
	return s.offered.Raft, s.offered.manifest.Bytes(), true
}

// Open implements raft.SnapshotStore. The snapshot is pinned until the caller closes the reader.
func (s *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	x, unpin, err := s.pin(id)
	if err != nil {
		return nil, nil, err
	}
	s.mu.Lock()
	s.offered = x
	s.mu.Unlock()
	m := x.Raft
	offer, err := s.offer(m, s.dataDir(id))
	if err != nil {
		s.reportFailure(snapshot.ManifestName)
		return nil, nil, errors.Join(err, unpin())
	}
	m.Size = int64(len(offer)) // Recompute the size, because the snapshot may predate the node's ID.
	return &m, &reader{bytes.NewReader(offer), s.dataDir(id), unpin}, nil
}

// offer returns the encoded offer for snapshot m, whose files are in dir.
func (s *Store) offer(m raft.SnapshotMeta, dir string) ([]byte, error) {
	manifest, err := os.ReadFile(filepath.Join(dir, snapshot.ManifestName))
	if err != nil {
		return nil, err
	}
	// A follower would reject a corrupt manifest, but this node would not learn why.
	if _, err := snapshot.ParseManifest(manifest); err != nil {
		return nil, err
	}
	return encodeOffer(s.node, m, manifest), nil
}

// pin prevents a snapshot from being deleted until unpin is called. unpin is idempotent. If the
// snapshot was reaped while pinned, the last unpin deletes it.
func (s *Store) pin(id string) (x *storedSnapshot, unpin func() error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.retained, func(x *storedSnapshot) bool { return x.Raft.ID == id })
	switch {
	case i >= 0:
		x = s.retained[i]
	case s.offered != nil && s.offered.Raft.ID == id && s.offered.leased:
		x = s.offered
	default:
		return nil, nil, fmt.Errorf("snapshot %s: %w", id, os.ErrNotExist)
	}
	x.pins++
	return x, sync.OnceValue(func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		x.pins--
		pinned, retained := x.pins > 0, slices.Contains(s.retained, x)
		if pinned || retained {
			return nil
		}
		return s.removeLocked(id)
	}), nil
}

// removeLocked deletes a snapshot atomically, because a partial one would count as corrupt.
func (s *Store) removeLocked(id string) error { return durable.RemoveAll(filepath.Join(s.dir, id)) }

// reader is the io.ReadCloser that Store.Open returns. Raft reads the offer from it to send to a
// follower. A local restore instead hard-links the files in dir; see Dir.
type reader struct {
	*bytes.Reader // The encoded offer.
	dir           string
	unpin         func() error
}

// Close unpins the snapshot. It is idempotent.
func (r *reader) Close() error { return r.unpin() }

// Dir returns the data directory of a snapshot that Raft opened with Store.Open.
func Dir(rc io.ReadCloser) (string, error) {
	for {
		switch r := rc.(type) {
		case *reader:
			return r.dir, nil
		case raft.ReadCloserWrapper:
			rc = r.WrappedReadCloser()
		default:
			return "", fmt.Errorf("cannot restore from a %T", rc)
		}
	}
}

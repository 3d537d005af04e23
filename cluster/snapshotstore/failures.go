// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"errors"
	"os"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Failures receives the path, within its snapshot, of each file that could not be sent to another
// node because it was unreadable or had the wrong checksum.
func (s *Store) Failures() <-chan string { return s.failures }

func (s *Store) reportFailure(path string) {
	select {
	case s.failures <- path:
	default: // The other node asks for the file again.
	}
}

// VerifyFile returns an error if the newest snapshot lists a file at path, and that file is corrupt
// or unreadable.
func (s *Store) VerifyFile(path string) error {
	x, unpin, err := s.pin(s.NewestID())
	if errors.Is(err, os.ErrNotExist) { // There is no snapshot, or it has just been replaced.
		return nil
	}
	defer func() {
		if err := unpin(); err != nil {
			s.logger.Error("Failed to remove old Raft snapshot", "err", err)
		}
	}()
	set := s.filesOf(x)
	if path == snapshot.ManifestName {
		_, err := snapshot.ReadManifest(set.Dir)
		return err
	}
	file, ok := set.Files[path]
	if !ok {
		return nil
	}
	file.Path = path
	return file.CheckFile(set.Dir)
}

// BlockOf returns the block to which the file at path within a snapshot belongs. ok is false if the
// file is not part of a block. isData reports whether it is an index or a chunk segment.
func BlockOf(path string) (id ulid.ULID, isData, ok bool) {
	rest, ok := strings.CutPrefix(path, blocksName+"/")
	name, file, _ := strings.Cut(rest, "/")
	id, err := ulid.ParseStrict(name)
	return id, blocks.File{Path: file}.IsData(), ok && err == nil
}

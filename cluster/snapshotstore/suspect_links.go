// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// A corrupt file has hard links outside the retained snapshots too: in imports, in downloads, and in
// snapshots that an earlier repair has quarantined. A replay or a catch-up checks only the sizes of
// those, so it would install the corrupt file again, and the repair would repeat. User snapshots need
// no care, because a node never takes its state from them.

// distrustLinks keeps the corrupt files of the suspects from being reused. It must succeed before the
// marker with the suspects is removed.
func (s *Store) distrustLinks(ctx context.Context) (err error) {
	for _, dir := range subdirs(s.dir, "*"+durable.CorruptSuffix) {
		err = errors.Join(err, s.addSuspects(filepath.Join(dir, suspectsName)))
	}
	for _, dir := range subdirs(filepath.Dir(s.dir), "imports/*") {
		var x entry.Import
		list, readErr := os.ReadFile(filepath.Join(dir, "list"))
		if readErr == nil && json.Unmarshal(list, &x) == nil { // Otherwise all files are verified anyway.
			err = errors.Join(err, s.removeCorrupt(ctx, dir, x.Blocks))
		}
	}
	for _, dir := range subdirs(s.dir, incomingName+"/*/"+dataName) {
		m, _ := snapshot.ReadManifest(dir) // Without a manifest, the download is no base.
		err = errors.Join(err, s.removeCorrupt(ctx, filepath.Join(dir, blocksName), m.Blocks))
	}
	// The checksums of these blocks are only known during a fetch.
	for _, dir := range subdirs(s.dir, incomingName+"/"+blocksName+"/*") {
		id, _ := ulid.Parse(filepath.Base(dir))
		if s.isSuspect(id) {
			err = errors.Join(err, durable.RemoveAll(dir))
		}
	}
	if err != nil {
		return fmt.Errorf("remove other links to corrupt blocks: %w", err)
	}
	return nil
}

func subdirs(parent, pattern string) []string {
	names, _ := fs.Glob(os.DirFS(parent), pattern) // Only fails for a malformed pattern.
	for i, name := range names {
		names[i] = filepath.Join(parent, name)
	}
	return names
}

func (s *Store) isSuspect(id ulid.ULID) bool {
	return s.suspects.All || slices.Contains(s.suspects.Blocks, id)
}

// addSuspects extends the suspects of a quarantined snapshot, whose files must stay for a salvage.
func (s *Store) addSuspects(name string) error {
	known := readSuspects(name)
	added := slices.DeleteFunc(slices.Clone(s.suspects.Blocks), func(id ulid.ULID) bool { return slices.Contains(known.Blocks, id) })
	switch {
	case known.All, !s.suspects.All && len(added) == 0:
		return nil
	case !s.suspects.All && writeSuspects(name, snapshot.Suspects{Blocks: append(known.Blocks, added...)}) == nil:
		return nil
	}
	return durable.Remove(name) // Makes all blocks suspects, and works on a full disk.
}

// removeCorrupt removes the corrupt files of the suspects among the blocks in dir. The node fetches
// missing files from its peers.
func (s *Store) removeCorrupt(ctx context.Context, dir string, all []blocks.Files) error {
	for _, b := range all {
		if !s.isSuspect(b.ULID) {
			continue
		}
		for _, x := range b.Files {
			err := blocks.Files{ULID: b.ULID, Files: []blocks.File{x}}.CheckAll(ctx, dir, nil)
			if errors.Is(err, durable.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
				s.logger.Warn("Removing a corrupt file of an import or a download; it will be fetched again if it is needed", "err", err)
				err = durable.Remove(filepath.Join(b.Dir(dir), filepath.FromSlash(x.Path)))
			}
			if durable.IsSystemError(err) {
				return err
			}
		}
	}
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
)

// originals identifies the blocks of a Prometheus that was migrated in place, by their index files.
// The store's blocks are hard links to them, so a rewrite adds a copy and frees nothing.
type originals []fs.FileInfo

// findOriginals lists the blocks in the data directory, which is the parent of the store's. It asks
// the file system each time, because an operator deletes them without telling the node.
func (s *storeState) findOriginals() (found originals) {
	dataDir := filepath.Dir(s.opts.Dir)
	entries, _ := os.ReadDir(dataDir) // The migration reports unreadable files.
	for _, e := range entries {
		if _, err := ulid.ParseStrict(e.Name()); err != nil {
			continue
		}
		index, err := os.Stat(filepath.Join(dataDir, e.Name(), "index"))
		if err == nil {
			found = append(found, index)
		}
	}
	return found
}

// link reports whether b shares its files with an original.
func (o originals) link(b *block) bool {
	if len(o) == 0 {
		return false
	}
	index, err := os.Stat(filepath.Join(b.Dir(), "index"))
	return err == nil && slices.ContainsFunc(o, func(original fs.FileInfo) bool { return os.SameFile(original, index) })
}

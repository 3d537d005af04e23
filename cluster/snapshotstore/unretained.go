// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Unretained returns the directories in the store, except for the retained and the quarantined
// snapshots. They are replaced snapshots that have a reader or could not be deleted, snapshots that
// are being written, and downloads.
func (s *Store) Unretained() (dirs []string, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		retained := slices.ContainsFunc(s.retained, func(x *storedSnapshot) bool { return x.Raft.ID == e.Name() })
		quarantined := strings.HasSuffix(e.Name(), durable.CorruptSuffix)
		if e.IsDir() && !retained && !quarantined {
			dirs = append(dirs, filepath.Join(s.dir, e.Name()))
		}
	}
	return dirs, err
}
